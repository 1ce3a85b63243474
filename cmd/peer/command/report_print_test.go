package command

import (
	"strings"
	"testing"

	"github.com/quorate/quorate/node"
)

// The outages of other machines are not counted for the machine that saw them.
func TestReportRepeatsNoIncident(t *testing.T) {
	var b strings.Builder
	printReport(&b, node.Report{Events: []node.Event{
		{Machine: "box1", Type: "problem", Name: "voter-missing", Text: "box2 does not answer"},
		{Machine: "box1", Type: "problem", Name: "voter-missing", Text: "box3 does not answer"},
		{Machine: "box1", Type: "item_failed", Name: "mail"},
	}})
	summary, _, _ := strings.Cut(b.String(), "Timeline")
	if strings.Contains(summary, "does not answer") || !strings.Contains(summary, "item_failed") || !strings.Contains(summary, "box1: all before") {
		t.Error(summary)
	}
}

//go:build full

package records

import (
	"testing"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/events"
)

func TestRedactionKeepsErrno(t *testing.T) {
	const output = "cp --token hunter2: No space left on device"
	for want, e := range map[string]events.Event{
		"copy: no space left on device [text left out]|": {Type: "problem", Problem: &problem.Problem{Code: "snapshot-copy-failed", What: "copy", Why: output}},
		"failed|no space left on device [text left out]": {Type: "item_failed", Text: "failed", Error: output},
		"|no space left on device [text left out]":       {Type: "check_failed", Text: output},
		"|[text left out]": {Type: "check_failed", Text: "hunter2", Error: "hunter2"},
		"|too many open files in system [text left out]": {Type: "check_failed", Error: "hunter2: too many open files in system"},
	} {
		if a := redactEvent(e); a.Text+"|"+a.Error != want {
			t.Errorf("%+v, want %s", a, want)
		}
	}
}

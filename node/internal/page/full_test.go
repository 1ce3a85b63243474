//go:build full

package page_test

import (
	"strings"
	"testing"

	"github.com/quorate/quorate/node/internal/page"
)

// The overview has the first rows of a long table, and links to the rest. That page is bounded too.
func TestManyRows(t *testing.T) {
	t.Parallel()
	n := 0
	s := page.Rows(page.Section{ID: "members", Title: "Members", Heads: []string{"Name", "State"}}, make([]int, 1234), func(int) []page.Cell {
		n++
		return []page.Cell{page.Text("x"), page.Text("state").BadIf(n == 400, "unreachable")}
	})
	_, body := get(page.Node{Members: s}, nil)
	if n := strings.Count(body, "<bdi>x</bdi>"); n != 5 || !strings.Contains(body, "Members</a> 1234") {
		t.Errorf("the overview has %d rows", n)
	}
	if !strings.Contains(body, "<bdi>unreachable</bdi>") {
		t.Error("the overview hides a row that needs attention")
	}
	_, body = getQuery(page.Node{Members: s}, nil, findLink(t, body, "Show 1229 more"))
	if n := strings.Count(body, "<bdi>x</bdi>"); n != page.MaxRows || !strings.Contains(body, "<p class=\"old\">734 more are not shown.</p>") {
		t.Errorf("the list has %d rows", n)
	}
}

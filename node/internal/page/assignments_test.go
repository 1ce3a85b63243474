package page_test

import (
	"strings"
	"testing"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/page"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// The failing keys of all machines are shown with their own service, even if no key has a worker at the moment.
func TestFailingKeysBesideService(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		for _, service := range []string{"cam", "cams"} {
			if _, err := v.Recipes().Register(t.Context(), recipes.Instance{Service: service, Addr: recipes.NoAddr}); err != nil {
				t.Fatal(err)
			}
		}
		failing := func(why string) problem.Problem {
			return problem.Problem{Code: "key-failing", Subject: "cams", What: `service "cams" keeps failing on 2 of its keys`, Why: why}
		}
		n := page.Node{Problems: []problem.Problem{failing("<b>here")}, Elsewhere: []page.Elsewhere{{Problem: failing("there"), Where: "box2"}}}
		n.Problems[0].Subject, n.Problems[0].What = "cams", `service "cam" is misnamed here, on 2 of its keys`
		for query, shown := range map[string]bool{"": true, "?assignments=cams": true, "?assignments=cam": false} {
			_, body := getQuery(n, v.Etcd(), query)
			_, tables, _ := strings.Cut(body, "<table")
			wantTexts(t, tables, shown, "on 2 of its keys: <b>here", "on 2 of its keys: there")
			if strings.Contains(body, "<b>here") || strings.Count(tables, "its keys: there") > 1 {
				t.Errorf("%q: %s", query, tables)
			}
		}
	})
}

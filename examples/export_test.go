//go:build full

package examples_test

import (
	"io"
	"net/http"
	"path"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/examples/internal/site"
)

// export checks that a job fails over, and that other machines can look it up, wait for it and cancel it.
func export(t *testing.T, s *site.Site) func(*testing.T) {
	request := func(t *testing.T, p *site.Program, method, path string) string {
		t.Helper()
		p.WaitFor(t, "listening on")
		req, err := http.NewRequest(method, p.Matches("listening on (.*)")[0]+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		r, err := (&http.Client{Timeout: 2 * time.Minute}).Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer r.Body.Close()
		body, _ := io.ReadAll(r.Body)
		return strings.TrimSpace(string(body))
	}
	victim := s.Start(1, "export")
	long := "/exports/" + request(t, victim, "POST", "/exports?rows=99999")
	victim.WaitFor(t, "exporting 99999")
	one := s.Start(0, "export")
	other := s.Start(2, "export")
	expect := func(t *testing.T, p *site.Program, method, path, want string) {
		t.Helper()
		site.Eventually(t, func() bool { return strings.Contains(request(t, p, method, path), want) }, one, other)
	}
	expect(t, one, "GET", long, "running on")
	expect(t, other, "GET", long, "[--------------------] ")
	return func(t *testing.T) {
		survivors := []*site.Program{one, other}
		site.Eventually(t, func() bool { return len(sortedMatches(survivors, "exporting (99999)")) > 0 }, survivors...)
		expect(t, other, "DELETE", long, "cancelled")
		site.Eventually(t, func() bool { return len(sortedMatches(survivors, "the user (cancelled)")) > 0 }, survivors...)
		expect(t, one, "GET", long+"/result", "was cancelled")
		short := "/exports/" + request(t, one, "POST", "/exports?rows=3")
		expect(t, other, "GET", short+"/result", "3-rows.csv")
		expect(t, one, "GET", "/exports", path.Base(long)+" cancelled")
		expect(t, one, "GET", "/exports?state=done", path.Base(short)+" done")
	}
}

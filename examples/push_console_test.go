//go:build full

package examples_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/quorate/quorate/examples/internal/site"
)

// pushConsole checks that two rapid messages reach each worker, and that the console prints "done" only after a dead
// worker has returned and caught up.
func pushConsole(t *testing.T, s *site.Site) func(*testing.T) {
	var workers []*site.Program
	for i := range 3 {
		workers = append(workers, s.Start(i, "push-console", "-worker", fmt.Sprint("w", i)))
	}
	site.Eventually(t, func() bool {
		return strings.Count(s.Run(t, 0, "peer", "topic", "show", "push", "-o", "json"), `"behind"`) == 3
	}, workers...)
	fire := s.Start(0, "push-console", "The house is on fire")
	fire.WaitFor(t, "published")
	calm := s.Start(0, "push-console", "False alarm")
	for _, p := range workers {
		p.WaitFor(t, "(?s)message 1: The house is on fire.*message 2: False alarm")
	}
	return func(t *testing.T) {
		console := s.Start(0, "push-console", "Dinner is ready")
		console.WaitFor(t, "w1 is down")
		for _, name := range []string{"w0", "w2"} {
			console.WaitFor(t, name+" message 3 sent to 20 of 20")
		}
		if len(console.Matches("all workers are done")) > 0 {
			t.Error("done, although w1 is down")
		}
		s.Start(2, "push-console", "-worker", "w1").WaitFor(t, "message 3: Dinner is ready")
		for _, p := range []*site.Program{fire, calm, console} {
			p.WaitFor(t, "all workers are done")
		}
	}
}

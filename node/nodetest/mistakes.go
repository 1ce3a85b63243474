package nodetest

import (
	"context"
	"sync"
	"testing"

	"github.com/quorate/quorate/internal/observe"
	"github.com/quorate/quorate/node"
)

// failOnMistake fails the test for an event that shows a mistake whose harm needs a conflict, which tests rarely have.
func failOnMistake(t testing.TB, eventType, text string) {
	if eventType == observe.WriteInTransaction {
		t.Errorf("%s: %s", eventType, text)
	}
}

// watchMistakes calls failOnMistake for the events of n, until the test ends.
func watchMistakes(t testing.TB, n *node.Node) {
	ctx, cancel := context.WithCancel(context.Background())
	var watcher sync.WaitGroup
	watcher.Go(func() {
		var last string
		for _, backlog := range []bool{false, true} { // the cancellation may overtake the last events
			for e, err := range n.Events(ctx, node.EventOptions{After: last, Backlog: backlog}) {
				if err == nil {
					last = e.ID
					failOnMistake(t, e.Type, e.Text)
				}
			}
		}
	})
	t.Cleanup(func() { cancel(); watcher.Wait() })
}

package nodetest_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// An errorRecorder records the errors of a test, instead of failing it.
type errorRecorder struct {
	testing.TB
	errors []string
}

func (r *errorRecorder) Errorf(format string, args ...any) {
	r.errors = append(r.errors, fmt.Sprintf(format, args...))
}

func enqueueInTransaction(t *testing.T, src recipes.Source) {
	err := recipes.Transact(t.Context(), src, func(*recipes.Tx) error {
		_, err := recipes.NewQueue[int](src, "jobs").Enqueue(t.Context(), 1)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

// TestCaught has the case of Virtual.
func TestWriteInTransactionFailsTest(t *testing.T) {
	for name, start := range map[string]func(testing.TB) recipes.Source{
		"New":     func(t testing.TB) recipes.Source { return nodetest.New(t) },
		"Cluster": func(t testing.TB) recipes.Source { return nodetest.Cluster(t, 1).Node(0) },
		"Dial": func(t testing.TB) recipes.Source {
			c, err := node.Dial(t.Context(), nodetest.New(t).Socket())
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { c.Close(context.Background()) })
			return c
		},
	} {
		var r errorRecorder
		t.Run(name, func(t *testing.T) {
			r.TB = t
			enqueueInTransaction(t, start(&r))
		})
		if r.TB != nil && (len(r.errors) != 1 || !strings.Contains(r.errors[0], "EnqueueTx")) {
			t.Errorf("%s: got the errors %q", name, r.errors)
		}
	}
}

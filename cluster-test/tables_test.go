package clustertest

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/recipes"
)

// testTables: two processes draw numbers from one row. Each number gets a row with a TTL and a job, whose ack deletes it.
func testTables(t *testing.T, dial func() *recipes.Client) {
	const each = 10
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	var processes sync.WaitGroup
	for range 2 {
		c := dial()
		processes.Go(func() {
			counters, tickets := recipes.NewTable[int](c, "counters"), recipes.NewTable[int](c, "tickets")
			for range each {
				err := recipes.Transact(ctx, c, func(tx *recipes.Tx) error {
					n, _, err := counters.Get(tx, "ticket")
					counters.Put(tx, "ticket", n+1)
					tickets.Put(tx, fmt.Sprintf("%02d", n), n, recipes.RowOptions{TTL: time.Hour})
					recipes.NewQueue[int](c, "tickets").EnqueueTx(tx, n)
					return err
				})
				if err != nil {
					t.Error(err)
				}
			}
		})
	}
	processes.Wait()
	c := dial()
	tickets := recipes.NewTable[int](c, "tickets")
	for want := range 2 * each {
		jobs, err := recipes.NewQueue[int](c, "tickets").Receive(ctx, 1)
		if err != nil {
			t.Fatal(err)
		}
		err = recipes.Transact(ctx, c, func(tx *recipes.Tx) error {
			first, err := tickets.List(tx, recipes.ListOptions{Max: 1})
			if len(first) != 1 || first[0].Value != want || jobs[0].Value != want {
				return errors.Join(err, fmt.Errorf("got the row %v and the job %d, want %d", first, jobs[0].Value, want))
			}
			tickets.Delete(tx, first[0].Key)
			jobs[0].AckTx(tx)
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}

// testViews: one process writes a row, and another sees each write in its view. Its reconciler gets the last one.
func testViews(t *testing.T, dial func() *recipes.Client) {
	const writes = 20
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	writer, reader := dial(), dial()
	levels := recipes.NewTable[int](reader, "levels")
	for want := 1; want <= writes; want++ {
		for _, table := range []string{"levels", "unviewed"} { // only a progress response can show the second revision
			if _, err := writer.Etcd().Put(ctx, table+"/tank", fmt.Sprint(want)); err != nil {
				t.Fatal(err)
			}
		}
		if got, _, err := levels.View(ctx).Get("tank"); got != want {
			t.Fatalf("got %d and %v, want %d", got, err, want)
		}
	}
	me, err := reader.Register(ctx, recipes.Instance{Service: "levels", Addr: recipes.NoAddr})
	if err != nil {
		t.Fatal(err)
	}
	applied := 0
	err = levels.Reconcile(ctx, recipes.Reconciler[int]{Among: me, Apply: func(_ context.Context, row recipes.Row[int], _ *recipes.Held) error {
		applied = row.Value
		cancel()
		return nil
	}})
	if applied != writes {
		t.Errorf("got %d and %v, want %d", applied, err, writes)
	}
}

// Each result is the cue for the next write, so a change that is missed ends the test.
func testDerive(t *testing.T, dial func() *recipes.Client) {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	writer, reader := dial(), dial()
	next := map[string]func(*recipes.Tx){
		"[] 0": func(tx *recipes.Tx) {
			recipes.NewTable[int](writer, "ports").Put(tx, "web", 443)
			recipes.NewTable[int](writer, "limits").Put(tx, "web", 1)
		},
		"[{web 443}] 1": func(tx *recipes.Tx) { recipes.NewTable[int](writer, "limits").Put(tx, "web", 2) },
		"[{web 443}] 2": func(tx *recipes.Tx) { recipes.NewTable[int](writer, "ports").Delete(tx, "web") },
		"[] 2":          func(*recipes.Tx) { cancel() },
	}
	var results []string
	err := recipes.Derive(ctx, reader, "firewall", func(tx *recipes.Tx) (string, error) {
		ports, _ := recipes.NewTable[int](reader, "ports").List(tx)
		limit, _, err := recipes.NewTable[int](reader, "limits").Get(tx, "web")
		return fmt.Sprint(ports, limit), err
	}, func(ctx context.Context, result string) error {
		results = append(results, result)
		return recipes.Transact(ctx, writer, func(tx *recipes.Tx) error { next[result](tx); return nil })
	})
	if len(results) != len(next) || !errors.Is(err, context.Canceled) {
		t.Errorf("got %q and %v", results, err)
	}
}

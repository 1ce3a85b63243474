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

package recipes_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quorate/quorate/recipes"
)

// Each refusal drops the whole transaction, although its function returns nil.
func TestTxRefusals(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		other, _ := w.process(recipes.Options{})
		table, jobs, events := recipes.NewTable[int](w.any, "t"), recipes.NewQueue[string](w.any, "jobs"), recipes.NewTopic[int](w.any, "e")
		first, held := recipes.NewTable[int](w.any, "first"), must(w.any.Mutex("m").Lock(w.ctx))
		must(w.m.Client().Txn(w.ctx).Then(put("t/text", "hello"), put("c/c10/1", "1")).Commit())
		named := func(name string) *recipes.Table[int] { return recipes.NewTable[int](w.any, name) }
		for i, c := range []struct {
			want error
			text string
			fn   func(*recipes.Tx)
		}{
			{recipes.ErrValue, `"t/text"`, func(tx *recipes.Tx) { table.Get(tx, "text") }},
			{recipes.ErrValue, `"t/text"`, func(tx *recipes.Tx) { table.List(tx) }},
			{recipes.ErrValue, `"t/text"`, func(tx *recipes.Tx) { table.Put(tx, "text", 1) }},
			{recipes.ErrValue, "split it", func(tx *recipes.Tx) { jobs.EnqueueTx(tx, strings.Repeat("x", 2<<20)) }},
			{recipes.ErrName, "empty", func(tx *recipes.Tx) { table.Put(tx, "", 1) }},
			{recipes.ErrName, "255", func(tx *recipes.Tx) { table.Put(tx, strings.Repeat("k", 256), 1) }},
			{recipes.ErrName, "empty", func(tx *recipes.Tx) { named("").Delete(tx, "k") }},
			{recipes.ErrName, "ASCII", func(tx *recipes.Tx) { named("shop/users").Get(tx, "k") }},
			{recipes.ErrName, "ASCII", func(tx *recipes.Tx) { named("büro").List(tx) }},
			{recipes.ErrName, "reserved", func(tx *recipes.Tx) { table.Put(tx, "quorate/v1/lock/x", 1) }},
			{recipes.ErrName, "reserved", func(tx *recipes.Tx) { named("quorate").Put(tx, "v1/lock/x", 1) }},
			{recipes.ErrName, "reserved", func(tx *recipes.Tx) { table.Delete(tx, "/quorate/v1/lock/x/1.1") }},
			{recipes.ErrTTL, "2s", func(tx *recipes.Tx) { table.Put(tx, "k", 1, recipes.RowOptions{TTL: -time.Second}) }},
			{recipes.ErrOption, "list first", func(tx *recipes.Tx) { first.List(tx) }},
			{recipes.ErrOption, "list first", func(tx *recipes.Tx) { named("empty").Delete(tx, "k"); named("empty").List(tx) }},
			{recipes.ErrOption, "-5", func(tx *recipes.Tx) { named("c").List(tx, recipes.ListOptions{Max: -5}) }},
			{recipes.ErrOption, `"c1/"`, func(tx *recipes.Tx) { named("c").List(tx, recipes.ListOptions{Prefix: "c1"}) }},
			{recipes.ErrOption, "another client", func(tx *recipes.Tx) { recipes.NewTable[int](other, "t").Put(tx, "k", 1) }},
			{recipes.ErrOption, "as a row", func(tx *recipes.Tx) { jobs.EnqueueTx(tx, "", recipes.ItemOptions{ID: "x"}) }},
			{recipes.ErrOption, "After", func(tx *recipes.Tx) { jobs.EnqueueTx(tx, "", recipes.ItemOptions{After: []string{"x"}}) }},
			{recipes.ErrOption, "TxOptions.Guard", func(tx *recipes.Tx) { jobs.EnqueueTx(tx, "", recipes.ItemOptions{Guard: held}) }},
			{recipes.ErrOption, "Bound", func(tx *recipes.Tx) {
				recipes.NewQueue[int](w.any, "b", recipes.QueueOptions{Bound: 1}).EnqueueTx(tx, 1)
			}},
			{recipes.ErrOption, "as a row", func(tx *recipes.Tx) { events.PublishTx(tx, 1, recipes.PublishOptions{ID: "x"}) }},
			{recipes.ErrOption, "TxOptions.Guard", func(tx *recipes.Tx) { events.PublishTx(tx, 1, recipes.PublishOptions{Guard: held}) }},
		} {
			err := transact(w.ctx, w.any, func(tx *recipes.Tx) { first.Put(tx, "k", 1); c.fn(tx) })
			if !errors.Is(err, c.want) || !strings.Contains(err.Error(), c.text) {
				t.Errorf("%d: got %v, want %v with %s", i, err, c.want, c.text)
			}
			w.wantRow("first/k", "")
		}
		for _, conclusion := range []error{nil, errors.New("no such row")} { // from the zero result of a failed read
			w.wantTxErr(recipes.Transact(w.ctx, w.any, func(tx *recipes.Tx) error { table.Get(tx, "text"); return conclusion }), recipes.ErrValue)
		}
	})
}

func TestTxLimits(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		table, jobs := recipes.NewTable[int](w.any, "t"), recipes.NewQueue[string](w.any, "jobs")
		list := func(tx *recipes.Tx, i int) { table.List(tx, recipes.ListOptions{Prefix: fmt.Sprint("list", i, "/")}) }
		for _, c := range []struct {
			limit int // besides the first write
			call  func(tx *recipes.Tx, i int)
		}{
			{999, func(tx *recipes.Tx, i int) { table.Get(tx, fmt.Sprint(i)) }},
			{999, func(tx *recipes.Tx, i int) { table.Put(tx, fmt.Sprint(i), 1) }},
			{999, func(tx *recipes.Tx, i int) { jobs.EnqueueTx(tx, "") }},
			{10, list},
		} {
			before := w.storeRevision()
			w.wantTxErr(transact(w.ctx, w.any, func(tx *recipes.Tx) {
				table.Put(tx, "first", 1)
				for i := range c.limit + 1 {
					if _, _, err := table.Get(tx, "first"); err != nil {
						t.Errorf("after %d calls: %v", i, err)
					}
					c.call(tx, i)
				}
				if _, _, err := table.Get(tx, "first"); err == nil || !strings.Contains(err.Error(), "split it") {
					t.Errorf("past the limit of %d: %v", c.limit, err)
				}
			}), recipes.ErrValue)
			if w.storeRevision() != before {
				t.Error("a refused transaction has written")
			}
		}

		// All limits at once, with each row in a table of its own.
		must(jobs.Enqueue(w.ctx, "", recipes.ItemOptions{Retain: time.Minute}))
		d, held := must(jobs.Receive(w.ctx, 1))[0], must(w.any.Mutex("m").Lock(w.ctx))
		w.wantTxErr(transact(w.ctx, w.any, func(tx *recipes.Tx) {
			for i := range 10 {
				list(tx, i)
			}
			for i := range 998 {
				recipes.NewTable[int](w.any, fmt.Sprint("t", i)).Put(tx, "k", i)
			}
			table.Get(tx, "a")
			table.Get(tx, "b")
			jobs.EnqueueTx(tx, strings.Repeat("x", 2000))
			d.AckTx(tx)
		}, recipes.TxOptions{Guard: held}), nil)
		w.wantRow("t97/k", "97")
		if records := keysUnder(t, w.m.Client(), "/quorate/v1/table/"); len(records) != 998 {
			t.Errorf("%d tables are recorded", len(records))
		}

		// The most comparisons, which include the records of ten known tables.
		w.wantTxErr(transact(w.ctx, w.any, func(tx *recipes.Tx) {
			for i := range 10 {
				list(tx, i)
			}
			for i := range 1000 {
				recipes.NewTable[int](w.any, fmt.Sprint("t", i%10)).Get(tx, fmt.Sprint(i))
			}
			for i := range 10 {
				recipes.NewTable[int](w.any, fmt.Sprint("t", i)).Put(tx, fmt.Sprint(i), i)
			}
			jobs.EnqueueTx(tx, strings.Repeat("x", 2000))
		}, recipes.TxOptions{Guard: held}), nil)

		w.wantTxErr(transact(w.ctx, w.any, func(tx *recipes.Tx) { // reads alone have no limit
			for i := range 1050 {
				table.Get(tx, fmt.Sprint(i))
				list(tx, i)
			}
		}), nil)
	})
}

// An application and a plain etcd take 128 operations.
func TestTxOnServerWithFewerOps(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c := w.interceptTxns(func(in *pb.TxnRequest, send func() (*pb.TxnResponse, error)) (*pb.TxnResponse, error) {
			if countOps(in) > 128 {
				return nil, rpctypes.ErrGRPCTooManyOps
			}
			return send()
		})
		held := must(c.Mutex("m").Lock(w.ctx))
		write := func(rows, tables int) error {
			return transact(w.ctx, c, func(tx *recipes.Tx) {
				for i := range 10 {
					recipes.NewTable[int](c, "listed").List(tx, recipes.ListOptions{Prefix: fmt.Sprint(i, "/")})
				}
				for i := range rows {
					recipes.NewTable[int](c, fmt.Sprint("t", i%tables)).Put(tx, fmt.Sprint(i), i)
				}
			}, recipes.TxOptions{Guard: held})
		}
		for _, tables := range []int{100, 10} {
			w.wantTxErr(write(100, tables), nil)
		}
		err := write(201, 2)
		for _, want := range []string{"too large for this server", "201 rows", `table "t0" has 101`, "max_txn_ops"} {
			if !errors.Is(err, recipes.ErrValue) || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want %q", err, want)
			}
		}
	})
}

// countOps counts as etcd does: a nested transaction shares the limit with those around it.
func countOps(in *pb.TxnRequest) int {
	nested := 0
	for _, op := range slices.Concat(in.GetSuccess(), in.GetFailure()) {
		nested = max(nested, countOps(op.GetRequestTxn()))
	}
	return max(len(in.GetCompare()), len(in.GetSuccess()), len(in.GetFailure())) + nested
}

package recipes_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// The job and its row come from one transaction, but their events travel on different streams.
func TestViewHasTheRowOfAJob(t *testing.T) {
	nodetest.Virtual(t, 2, func(t *testing.T, v *nodetest.VirtualNode) {
		p, ctx := v.Process("a"), t.Context()
		noError(t, camerasOf(p).View(ctx).Fresh().Err)
		p.Faults(nodetest.Faults{Delay: 0.2})
		var missed atomic.Int64
		go recipes.NewQueue[string](p, "jobs").Consume(p.Context(), 1, func(ctx context.Context, job *recipes.Delivery[string]) error {
			_, found, err := camerasOf(p).View(ctx).Get(job.Value)
			if !found && err == nil {
				missed.Add(1)
			}
			return err
		})
		for i := range 30 {
			noError(t, recipes.Transact(ctx, v, func(tx *recipes.Tx) error {
				camerasOf(v).Put(tx, fmt.Sprint(i), camera{})
				recipes.NewQueue[string](v, "jobs").EnqueueTx(tx, fmt.Sprint(i))
				return nil
			}))
			v.Elapse(10 * time.Second)
		}
		if missed.Load() > 0 {
			t.Errorf("%d of 30 jobs have missed their row", missed.Load())
		}
	})
}

func TestCachedViewLacksWhatAListLacked(t *testing.T) {
	nodetest.Virtual(t, 2, func(t *testing.T, v *nodetest.VirtualNode) {
		p, ctx := v.Process("a"), t.Context()
		p.Faults(nodetest.Faults{Delay: 0.5, MaxDelay: 100 * time.Millisecond})
		for i := range 20 {
			noError(t, putCamera(ctx, p, "c", camera{}))
			noError(t, camerasOf(p).CachedView(ctx).Fresh().Err)
			noError(t, deleteCamera(ctx, v, "c"))
			must(recipes.TransactValue(ctx, p, func(tx *recipes.Tx) ([]recipes.Row[camera], error) { return camerasOf(p).List(tx) }))
			if _, found, _ := camerasOf(p).CachedView(ctx).Get("c"); found {
				t.Fatalf("step %d: a row is back that a list has lacked", i)
			}
		}
	})
}

func TestCachedViewDoesNotWaitThroughoutAnOutage(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		ctx := t.Context()
		noError(t, putCamera(ctx, v, "c", camera{}))
		v.LoseLeader(time.Minute)
		table, began := camerasOf(v.Process("new")), time.Now()
		for range 10 {
			if _, found, err := table.CachedView(ctx).Get("c"); !found {
				t.Errorf("no row: %v", err)
			}
		}
		if took := time.Since(began); took > 2*time.Second {
			t.Errorf("ten reads took %v", took)
		}
		bounded, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		for view := range table.Watch(bounded) {
			if _, found, err := view.Get("c"); !found || view.Fresh().Err == nil {
				t.Errorf("Watch begins with %v, %v, %+v", found, err, view.Fresh())
			}
			break
		}
	})
}

func TestViewKeepsItsIndexOverAPause(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		calls, table := 0, camerasOf(v)
		index := recipes.NewIndex(func(camera, func(int, int)) { calls++ })
		noError(t, putCamera(t.Context(), v, "c", camera{}))
		for range 3 {
			must(table.View(t.Context()).Find(index, 0).Count())
			v.Elapse(5 * time.Minute)
		}
		if calls != 1 {
			t.Errorf("the index was built %d times", calls)
		}
	})
}

func TestIndexWithNaNAndPanic(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		ctx := t.Context()
		share := recipes.NewIndex(func(c camera, add func(bool, float64)) { add(true, float64(c.Seen)/float64(len(c.Tags))) })
		firstTag := recipes.NewIndex(func(c camera, add func(string, int)) { add(c.Tags[0], 0) })
		noError(t, errors.Join(putCamera(ctx, v, "nan", camera{}), putCamera(ctx, v, "one", camera{Seen: 1, Tags: []string{"x"}})))
		func() {
			defer func() { _ = recover() }()
			_, _ = camerasOf(v).View(ctx).Find(firstTag, "x").Count()
			t.Error("no panic")
		}()
		checkRange(t, camerasOf(v).View(ctx).Find(share, true).From(math.Inf(-1)), []string{"one"})
		checkRange(t, camerasOf(v).View(ctx).Find(share, true).From(math.NaN()), []string{"nan", "one"})
		noError(t, deleteCamera(ctx, v, "nan"))
		checkRange(t, camerasOf(v).View(ctx).Find(firstTag, "x"), []string{"one"})
	})
}

func TestCursorStaysInItsRange(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		for _, key := range []string{"a/1", "a/2", "b/1", "b/2", "c/1", "c/2"} {
			noError(t, putCamera(t.Context(), v, key, camera{Site: key[:1]}))
		}
		view := camerasOf(v).View(t.Context())
		cursors := []string{"~", "~AA", "~____"}
		for _, site := range []string{"a", "c"} {
			one := recipes.PageOptions{Max: 1}
			cursors = append(cursors, must(view.Rows(site+"/").List(one)).Next, must(view.Find(camerasBySite, site).List(one)).Next)
		}
		for _, cursor := range cursors {
			for _, reverse := range []bool{false, true} {
				o := recipes.PageOptions{Cursor: cursor, Reverse: reverse}
				for _, row := range slices.Concat(must(view.Rows("b/").List(o)).Rows, must(view.Find(camerasBySite, "b").List(o)).Rows) {
					if row.Value.Site != "b" {
						t.Errorf("%+v shows %s", o, row.Key)
					}
				}
			}
		}
	})
}

// A reconciler that puts back the row that it was called with must not undo an edit.
func TestReconcileOverwritesNoChange(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		ctx := t.Context()
		go camerasOf(v).Reconcile(ctx, recipes.Reconciler[camera]{Apply: func(ctx context.Context, row recipes.Row[camera], _ *recipes.Held) error {
			time.Sleep(time.Second)
			row.Value.Seen = 1
			return errors.Join(putCamera(ctx, v, row.Key, row.Value), putCamera(ctx, v, row.Key, row.Value))
		}})
		noError(t, errors.Join(setURL(ctx, v, "edited", "old"), setURL(ctx, v, "deleted", "old")))
		v.Elapse(500 * time.Millisecond)
		noError(t, errors.Join(setURL(ctx, v, "edited", "new"), deleteCamera(ctx, v, "deleted")))
		v.Elapse(5 * time.Second)
		if rows := must(camerasOf(v).View(ctx).Rows("").List()).Rows; len(rows) != 1 || rows[0].Value.URL != "new" || rows[0].Value.Seen != 1 {
			t.Errorf("got %+v", rows)
		}
	})
}

// A table of commands, each of which is deleted when it is done, and may be given again at once.
func TestReconcileSeesRowThatIsPutAgain(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{})
		var calls atomic.Int32
		go camerasOf(c).Reconcile(w.ctx, recipes.Reconciler[camera]{Apply: func(ctx context.Context, row recipes.Row[camera], _ *recipes.Held) error {
			if calls.Add(1) > 1 {
				return deleteCamera(ctx, c, row.Key)
			}
			f.loseWatches() // so both writes arrive together
			return errors.Join(deleteCamera(ctx, c, row.Key), setURL(w.ctx, w.any, row.Key, "reboot"))
		}})
		noError(t, setURL(w.ctx, w.any, "a", "reboot"))
		if time.Sleep(time.Minute); calls.Load() != 2 {
			t.Errorf("%d calls for two commands", calls.Load())
		}
	})
}

// A user cancels a command and gives it again, while the first is carried out.
func TestOwnWriteSparesRowThatWasCreatedAgain(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		ctx := t.Context()
		var calls atomic.Int32
		go camerasOf(v).Reconcile(ctx, recipes.Reconciler[camera]{Apply: func(ctx context.Context, row recipes.Row[camera], _ *recipes.Held) error {
			calls.Add(1)
			time.Sleep(time.Second)
			return deleteCamera(ctx, v, row.Key)
		}})
		noError(t, setURL(ctx, v, "a", "reboot"))
		v.Elapse(500 * time.Millisecond)
		noError(t, errors.Join(deleteCamera(ctx, v, "a"), setURL(ctx, v, "a", "reboot")))
		if v.Elapse(time.Minute); calls.Load() != 2 {
			t.Errorf("%d calls for two commands", calls.Load())
		}
	})
}

// The same, while the watch has yet to show the new row.
func TestOwnWriteSparesNewRowWhileWatchLags(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{})
		f.set(func(f *faults) { f.lag = time.Second })
		noError(t, setURL(w.ctx, w.any, "a", "reboot"))
		var calls atomic.Int32
		go camerasOf(c).Reconcile(w.ctx, recipes.Reconciler[camera]{Apply: func(ctx context.Context, row recipes.Row[camera], _ *recipes.Held) error {
			if calls.Add(1) > 1 {
				return deleteCamera(ctx, c, row.Key)
			}
			if err := errors.Join(deleteCamera(w.ctx, w.any, "a"), setURL(w.ctx, w.any, "a", "reboot")); err != nil {
				t.Error(err)
			}
			err := deleteCamera(ctx, c, row.Key)
			if !errors.Is(err, recipes.ErrLost) {
				t.Errorf("the first call's deletion of the second command returns %v", err)
			}
			return err
		}})
		time.Sleep(time.Minute)
		if n, err := camerasOf(w.any).View(w.ctx).Rows("").Count(); n != 0 || err != nil {
			t.Errorf("the second command is not carried out: %d rows, %v", n, err)
		}
	})
}

// An instance may only serve requests, be an older build, or have stopped its reconciler. A second registration of an ID
// hides the first.
func TestOnlyReconcilingInstancesShareRows(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		reconcile := func(ctx context.Context, me *recipes.Registration, c *recipes.Client) error {
			return camerasOf(c).Reconcile(ctx, recipes.Reconciler[camera]{Among: me,
				Apply: func(ctx context.Context, row recipes.Row[camera], _ *recipes.Held) error {
					return markSeen(ctx, c, row.Key)
				}})
		}
		register := func(c *recipes.Client, id string) *recipes.Registration {
			return must(c.Register(w.ctx, recipes.Instance{Service: "s", ID: id, Addr: recipes.NoAddr}))
		}
		c, _ := w.process(recipes.Options{})
		go reconcile(w.ctx, register(c, "works"), c)
		register(w.any, "absent")
		brief, cancel := context.WithTimeout(w.ctx, 5*time.Second)
		defer cancel()
		reconcile(brief, register(w.any, "stopped"), w.any)
		if err := reconcile(w.ctx, register(c, "works"), c); !errors.Is(err, recipes.ErrOption) {
			t.Errorf("a second reconciler with the same service and ID: got %v, want ErrOption", err)
		}
		time.Sleep(time.Second)
		if err := w.any.Service("s").Drain(w.ctx, "works"); !errors.Is(err, recipes.ErrInstance) {
			t.Errorf("a drain of the only instance that reconciles: got %v, want ErrInstance", err)
		}
		go reconcile(w.ctx, register(c, ""), c)
		time.Sleep(time.Second)
		if err := reconcile(w.ctx, register(c, ""), c); !errors.Is(err, recipes.ErrOption) {
			t.Errorf("a second reconciler with the same service and a random ID: got %v, want ErrOption", err)
		}

		for i := range 30 {
			noError(t, setURL(w.ctx, w.any, fmt.Sprint(i), "x"))
		}
		time.Sleep(5 * time.Second)
		for _, row := range must(camerasOf(w.any).View(w.ctx).Rows("").List()).Rows {
			if row.Value.Seen == 0 {
				t.Errorf("row %s is not reconciled", row.Key)
			}
		}
	})
}

// Many devices are off, and each call for one of them times out.
func TestEditOvertakesRetries(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		ctx := t.Context()
		for i := range 100 {
			noError(t, setURL(ctx, v, fmt.Sprint(i), "off"))
		}
		var applied atomic.Int32
		go camerasOf(v).Reconcile(ctx, recipes.Reconciler[camera]{Workers: 4, TimeLimit: 3 * time.Second,
			Apply: func(ctx context.Context, row recipes.Row[camera], _ *recipes.Held) error {
				if row.Value.URL == "on" {
					applied.Add(1)
					return nil
				}
				<-ctx.Done()
				return ctx.Err()
			}})
		v.Elapse(200 * time.Second) // each row has failed once
		for i := range 50 {
			noError(t, setURL(ctx, v, fmt.Sprint("new", i), "on"))
		}
		noError(t, setURL(ctx, v, "1", "on"))
		if v.Elapse(5 * time.Second); applied.Load() != 51 {
			t.Errorf("%d of 51 edits are applied", applied.Load())
		}
	})
}

// A program restarts while the database is full, and its reconciler may be what frees space.
func TestReconcileAmongOnFullStore(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		noError(t, setURL(w.ctx, w.any, "a", "x"))
		c, f := w.process(recipes.Options{})
		f.set(func(f *faults) { f.onlyReserve = true })
		var calls atomic.Int32
		me := must(c.Register(w.ctx, recipes.Instance{Service: "s", Addr: recipes.NoAddr}))
		go camerasOf(c).Reconcile(w.ctx, recipes.Reconciler[camera]{Among: me,
			Apply: func(context.Context, recipes.Row[camera], *recipes.Held) error { calls.Add(1); return nil }})
		if time.Sleep(10 * time.Second); calls.Load() != 1 {
			t.Errorf("%d calls", calls.Load())
		}
	})
}

// A fragileRow panics on the JSON null.
type fragileRow struct{ N int }

func (r *fragileRow) UnmarshalJSON(b []byte) error {
	var n *int
	err := json.Unmarshal(b, &n)
	r.N = *n
	return err
}

func TestReconcileSurvivesPanicOfUnmarshaler(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		var last atomic.Int64
		go recipes.NewTable[fragileRow](v, "t").Reconcile(t.Context(), recipes.Reconciler[fragileRow]{
			Apply: func(_ context.Context, row recipes.Row[fragileRow], _ *recipes.Held) error {
				last.Store(int64(row.Value.N))
				return nil
			}})
		for _, value := range []string{"1", "null", "2"} {
			must(v.Server().Put(t.Context(), "t/a", value))
			v.Elapse(time.Second)
		}
		if last.Load() != 2 {
			t.Errorf("the last call had %d", last.Load())
		}
	})
}

// lockexec.Run releases the row's lock.
func TestRetryAfterOfReleasedRow(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		me := must(w.any.Register(w.ctx, recipes.Instance{Service: "gateways", Addr: recipes.NoAddr}))
		must(w.m.Client().Put(w.ctx, "tunnels/hq", "1"))
		ctx, cancel := context.WithCancel(w.ctx)
		var running sync.WaitGroup
		defer running.Wait()
		defer cancel()
		var calls atomic.Int64
		running.Go(func() {
			recipes.NewTable[int](w.any, "tunnels").Reconcile(ctx, recipes.Reconciler[int]{Among: me, Run: func(_ context.Context, _ recipes.Row[int], h *recipes.Held) error {
				calls.Add(1)
				h.Release(ctx)
				return recipes.RetryAfter(time.Minute)
			}})
		})
		wantCalls := func(d time.Duration, want int64) {
			t.Helper()
			if time.Sleep(d); calls.Load() != want {
				t.Errorf("%d calls, want %d", calls.Load(), want)
			}
		}
		wantCalls(50*time.Second, 1)
		wantCalls(20*time.Second, 2)
		must(w.m.Client().Put(w.ctx, "tunnels/hq", "2"))
		wantCalls(2*time.Second, 3)
	})
}

func TestReconcileSurvivesPanic(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		ctx := t.Context()
		var calls atomic.Int32
		go camerasOf(v).Reconcile(ctx, recipes.Reconciler[camera]{Apply: func(context.Context, recipes.Row[camera], *recipes.Held) error {
			if calls.Add(1) == 1 {
				panic("no such field")
			}
			return nil
		}})
		noError(t, setURL(ctx, v, "a", "x"))
		if v.Elapse(time.Minute); calls.Load() != 2 {
			t.Errorf("%d calls, want one that panics and its retry", calls.Load())
		}
	})
}

// traces are what a Reconciler lists and removes.
type traces struct {
	mu            sync.Mutex
	keys, removed []string
}

func (o *traces) reconciler() recipes.Reconciler[camera] {
	return recipes.Reconciler[camera]{
		Existing: func(context.Context) ([]string, error) { return o.keys, nil },
		Remove: func(_ context.Context, key string, _ *recipes.Held) error {
			o.mu.Lock()
			defer o.mu.Unlock()
			o.removed = append(o.removed, key)
			return nil
		},
	}
}

func (o *traces) check(t *testing.T, want ...string) {
	t.Helper()
	o.mu.Lock()
	defer o.mu.Unlock()
	if slices.Sort(o.removed); !slices.Equal(slices.Compact(slices.Clone(o.removed)), want) {
		t.Errorf("removed %q, want %q", o.removed, want)
	}
}

func TestReconcileSparesTracesAfterALossOfData(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		o := traces{keys: []string{"a", "b", "c"}}
		go camerasOf(v).Reconcile(t.Context(), o.reconciler())
		v.Elapse(time.Minute)
		noError(t, setURL(t.Context(), v, "a", "")) // the operator begins to enter the rows again
		v.Elapse(time.Minute)
		o.check(t)
		noError(t, deleteCamera(t.Context(), v, "a"))
		v.Elapse(time.Minute)
		o.check(t, "a")
	})
}

func TestReconcileRemovesNoOtherFormOfAKey(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		noError(t, errors.Join(setURL(t.Context(), v, "hq/door", ""), setURL(t.Context(), v, "Gate", "")))
		o := traces{keys: []string{"hq", "hq/", "gate", "", "h"}}
		go camerasOf(v).Reconcile(t.Context(), o.reconciler())
		v.Elapse(time.Minute)
		o.check(t, "h")
	})
}

func TestReconcileRemovesTheLastRowOfAPlainClient(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		var o traces
		must(v.Server().Put(t.Context(), "cameras/c", "{}"))
		go camerasOf(v).Reconcile(t.Context(), o.reconciler())
		v.Elapse(time.Second)
		must(v.Server().Delete(t.Context(), "cameras/c"))
		v.Elapse(time.Minute)
		o.check(t, "c")
	})
}

// The member responds only after the first attempts.
func TestReconcileStartsStaleOnASlowMachine(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		noError(t, setURL(t.Context(), v, "c", ""))
		v.LoseLeader(10 * time.Minute)
		o, p := newOutside(t), v.Process("a")
		p.Pause()
		r := o.applier(p)
		r.StartStale = true
		go camerasOf(p).Reconcile(p.Context(), r)
		v.Elapse(3 * time.Second)
		p.Resume()
		if v.Elapse(time.Minute); o.callsOf("c") == 0 {
			t.Error("the work has not begun")
		}
	})
}

// Quorum is lost between the read and the commit of the function's own write.
func TestReconcileRestartsWorkWithoutQuorum(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		noError(t, setURL(t.Context(), v, "c", ""))
		var calls atomic.Int64
		p := v.Process("a")
		go camerasOf(p).Reconcile(p.Context(), recipes.Reconciler[camera]{Run: func(ctx context.Context, row recipes.Row[camera], _ *recipes.Held) error {
			if calls.Add(1) == 1 {
				ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
				defer cancel()
				_ = recipes.Transact(ctx, p, func(tx *recipes.Tx) error {
					camerasOf(p).Put(tx, row.Key, camera{Seen: 1})
					v.LoseLeader(5 * time.Minute)
					return nil
				})
			}
			return errors.New("the camera has dropped its connection")
		}})
		if v.Elapse(time.Minute); calls.Load() < 3 {
			t.Errorf("%d calls", calls.Load())
		}
	})
}

func TestReconcileSlowsDownAnEcho(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		var calls atomic.Int64
		noError(t, setURL(t.Context(), v, "c", ""))
		for _, name := range []string{"a", "b"} {
			p := v.Process(name)
			go camerasOf(p).Reconcile(p.Context(), recipes.Reconciler[camera]{Apply: func(ctx context.Context, row recipes.Row[camera], _ *recipes.Held) error {
				calls.Add(1)
				return markSeen(ctx, p, row.Key)
			}})
		}
		if v.Elapse(2 * time.Minute); calls.Load() > 400 {
			t.Errorf("%d calls in two minutes", calls.Load())
		}
	})
}

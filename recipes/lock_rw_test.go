package recipes_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/quorate/quorate/recipes"
)

// startAcquire starts an acquire that must block, and returns a channel for its result.
func startAcquire(t *testing.T, take func(context.Context) (*recipes.Held, error)) <-chan *recipes.Held {
	t.Helper()
	got := make(chan *recipes.Held, 1)
	go func() {
		h, err := take(context.Background())
		if err != nil {
			t.Error(err)
		}
		got <- h
	}()
	synctest.Wait()
	return got
}

func isAcquired(got <-chan *recipes.Held) bool {
	synctest.Wait()
	return len(got) > 0
}

func releaseAll(t *testing.T, hs ...*recipes.Held) {
	t.Helper()
	for _, h := range hs {
		if err := h.Release(context.Background()); err != nil {
			t.Error(err)
		}
	}
}

func TestRWMutex(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		a, _ := w.process(recipes.Options{Owner: "a"})
		b, _ := w.process(recipes.Options{Owner: "b"})
		x, y := a.RWMutex("x"), b.RWMutex("x")
		r1, r2 := must(x.RLock(w.ctx)), must(y.RLock(w.ctx))
		r3 := must(y.TryRLock(w.ctx))
		if _, err := x.TryLock(w.ctx); !errors.Is(err, recipes.ErrLocked) {
			t.Errorf("a writer alongside readers: %v", err)
		}
		w1 := startAcquire(t, y.Lock)
		r4 := startAcquire(t, x.RLock)
		if isAcquired(w1) || isAcquired(r4) {
			t.Fatal("a writer holds it alongside readers, or a reader overtook a writer")
		}
		if _, err := x.TryRLock(w.ctx); !errors.Is(err, recipes.ErrLocked) {
			t.Errorf("a reader overtook a writer: %v", err)
		}
		if ks := w.keys("x"); len(ks) != 5 {
			t.Errorf("a rejection left something in the wait queue: %v", ks)
		}
		releaseAll(t, r2, r1)
		if isAcquired(w1) {
			t.Fatal("a writer holds it alongside a reader")
		}
		releaseAll(t, r3)
		if !isAcquired(w1) || isAcquired(r4) {
			t.Fatal("the writer is not the only holder")
		}
		if _, err := b.Mutex("x").TryLock(w.ctx); !errors.Is(err, recipes.ErrLocked) {
			t.Errorf("Mutex and RWMutex of one name are one lock: %v", err)
		}
		releaseAll(t, <-w1)
		if !isAcquired(r4) {
			t.Fatal("the reader is blocked on a free lock")
		}
		releaseAll(t, <-r4)
		if err := x.RDo(w.ctx, func(context.Context, *recipes.Held) error { _, err := y.TryRLock(w.ctx); return err }); err != nil {
			t.Error(err)
		}
	})
}

// A reader that wants to write waits for itself, but not forever, and leaves nothing behind.
func TestNoUpgrade(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		m := c.RWMutex("x")
		r := must(m.RLock(w.ctx))
		if _, err := m.TryLock(w.ctx); !errors.Is(err, recipes.ErrLocked) {
			t.Error(err)
		}
		ctx, cancel := context.WithTimeout(w.ctx, time.Second)
		defer cancel()
		if _, err := m.Lock(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Error(err)
		}
		if ks := w.keys("x"); len(ks) != 1 || !r.Valid() {
			t.Errorf("wait queue: %v", ks)
		}
	})
}

// etcd's own Mutex is in the same wait queue: it waits for readers, and they for it.
func TestReadersAndForeignWriter(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		s := must(concurrency.NewSession(w.m.Client()))
		defer s.Close()
		theirs := concurrency.NewMutex(s, "/quorate/v1/lock/x")
		r := must(c.RWMutex("x").RLock(w.ctx))
		if err := theirs.TryLock(w.ctx); !errors.Is(err, concurrency.ErrLocked) {
			t.Fatalf("etcd's Mutex alongside a reader: %v", err)
		}
		releaseAll(t, r)
		if err := theirs.Lock(w.ctx); err != nil {
			t.Fatal(err)
		}
		got := startAcquire(t, c.RWMutex("x").RLock)
		if isAcquired(got) {
			t.Fatal("a reader alongside etcd's Mutex")
		}
		if err := theirs.Unlock(w.ctx); err != nil {
			t.Fatal(err)
		}
		releaseAll(t, <-got)
	})
}

// A TryLock that loses a race leaves no claim behind.
func TestTryOvertaken(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		a, f := w.process(recipes.Options{Owner: "a"})
		b, _ := w.process(recipes.Options{Owner: "b"})
		must(a.Mutex("warm").Lock(w.ctx))
		late := make(chan struct{})
		f.set(func(f *faults) { f.late, f.lateOnce = late, true }) // the first put is held back; the retry follows after 25 ms
		time.AfterFunc(time.Millisecond, func() { must(b.Mutex("x").Lock(w.ctx)) })
		if h, err := a.RWMutex("x").TryRLock(w.ctx); !errors.Is(err, recipes.ErrLocked) {
			t.Fatalf("%v, %v", h, err)
		}
		close(late)
		time.Sleep(time.Second)
		if ks := w.keys("x"); len(ks) != 1 {
			t.Errorf("wait queue: %v", ks)
		}
	})
}

// The claim of a writer's try that has lost a race fails no reader, whatever the reader has cached.
func TestLosingTryFailsNoReader(t *testing.T) {
	for _, cached := range []bool{false, true} {
		inVirtualTime(t, func(t *testing.T, w *world) {
			reader, _ := w.process(recipes.Options{})
			if cached {
				releaseAll(t, must(reader.RWMutex("x").RLock(w.ctx)))
			}
			first, tried := startLosingTry(t, w)
			second, err := reader.RWMutex("x").TryRLock(w.ctx)
			if err != nil {
				t.Fatalf("cached %v: %v", cached, err)
			}
			wantError(t, <-tried, recipes.ErrLocked)
			if keys := w.keys("x"); len(keys) != 2 || !first.Valid() || !second.Valid() {
				t.Errorf("wait queue: %v", keys)
			}
		})
	}
}

// A try that has become first keeps its claim, also if a reader's cache still shows it behind a holder.
func TestReaderDeletesNoFirstTry(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		const lag = 100 * time.Millisecond
		reader, f := w.process(recipes.Options{})
		f.set(func(f *faults) { f.lag = lag })
		first, tried := startLosingTry(t, w)
		released := make(chan struct{})
		go func() { // once the reader's claim is stored, and before its cache shows that
			defer close(released)
			for len(w.keys("x")) < 3 {
				time.Sleep(lag / 10)
			}
			releaseAll(t, first)
		}()
		_, err := reader.RWMutex("x").TryRLock(w.ctx)
		wantError(t, err, recipes.ErrLocked)
		<-released
		if err := <-tried; err != nil {
			t.Errorf("the writer that stood first: %v", err)
		}
	})
}

// startLosingTry returns once a TryLock of x has put its claim behind a reader. The writer notices that seconds later.
func startLosingTry(t *testing.T, w *world) (reader *recipes.Held, tried <-chan error) {
	const lag = 2 * time.Second
	writer, f := w.process(recipes.Options{})
	f.set(func(f *faults) { f.lag = lag })
	releaseAll(t, must(writer.Mutex("x").Lock(w.ctx)))
	time.Sleep(5 * lag)
	reader = must(w.any.RWMutex("x").RLock(w.ctx))
	result := make(chan error, 1)
	go func() {
		_, err := writer.RWMutex("x").TryLock(w.ctx)
		result <- err
	}()
	time.Sleep(lag / 10)
	if keys := w.keys("x"); len(keys) != 2 {
		t.Fatalf("wait queue: %v", keys)
	}
	return reader, result
}

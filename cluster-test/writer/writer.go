// Package writer writes continuously while faults hit a cluster, and records each write
// with its time and response. Figures and checks are computed from these records.
package writer

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"
)

// A Write is one that has ended. Times are nanoseconds since 1970, so that those of several
// processes of a machine can be compared.
type Write struct {
	N            int // counts from 1, in the order in which they began
	Begun, Ended int64
	Error        string `json:",omitempty"` // empty if it was acknowledged
}

// Config says what is written, and how often.
type Config struct {
	Put   func(ctx context.Context, n int) error // makes the write with that number
	Every time.Duration                          // a write begins this often, whatever became of those before
	Most  int                                    // unless so many are under way; 0 = no limit
	Tell  func(Write)                            // if not nil, it is called with each note, one at a time
}

// A Writer writes until it is stopped.
type Writer struct {
	rest, cancel context.CancelFunc // no write begins any more; those under way end
	work         sync.WaitGroup

	mu  sync.Mutex
	log Log
}

// Start begins to write.
func Start(c Config) *Writer {
	w := &Writer{}
	ctx, cancel := context.WithCancel(context.Background())
	more, rest := context.WithCancel(ctx)
	w.rest, w.cancel = rest, cancel
	places := make(chan struct{}, cmp.Or(c.Most, 1<<30))
	w.work.Go(func() {
		t := time.NewTicker(c.Every)
		defer t.Stop()
		for n := 1; ; n++ {
			select {
			case <-t.C:
			case <-more.Done():
				return
			}
			select {
			case places <- struct{}{}:
			case <-more.Done():
				return
			}
			w.work.Go(func() {
				w.write(ctx, c, n)
				<-places
			})
		}
	})
	return w
}

func (w *Writer) write(ctx context.Context, c Config, n int) {
	note := Write{N: n, Begun: time.Now().UnixNano()}
	err := c.Put(ctx, n)
	note.Ended = time.Now().UnixNano()
	if err != nil {
		if ctx.Err() != nil {
			return
		}
		note.Error = err.Error()
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.log = append(w.log, note)
	if c.Tell != nil {
		c.Tell(note)
	}
}

// Log returns the writes that have ended so far.
func (w *Writer) Log() Log {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.log)
}

// Stop begins no more writes, and gives those under way that long. A write that it ends is not
// noted. Stop may be called again.
func (w *Writer) Stop(grace time.Duration) Log {
	w.rest()
	late := time.AfterFunc(grace, w.cancel)
	w.work.Wait()
	late.Stop()
	w.cancel()
	return w.Log()
}

// A Log is the notes of one writer.
type Log []Write

// Acked returns the writes that were acknowledged, in the order of their ends.
func (l Log) Acked() Log {
	acked := slices.DeleteFunc(slices.Clone(l), func(w Write) bool { return w.Error != "" })
	slices.SortFunc(acked, func(a, b Write) int { return cmp.Compare(a.Ended, b.Ended) })
	return acked
}

// First is the time from at until the acknowledgement of the first write that began after at.
func (l Log) First(at time.Time) (_ time.Duration, ok bool) {
	for _, w := range l.Acked() {
		if w.Begun > at.UnixNano() {
			return time.Duration(w.Ended - at.UnixNano()), true
		}
	}
	return 0, false
}

// Slowest is the longest time that one write took, of the time since from.
func (l Log) Slowest(from time.Time) (longest time.Duration) {
	for _, w := range l {
		longest = max(longest, time.Duration(w.Ended-max(w.Begun, from.UnixNano())))
	}
	return longest
}

// Stall returns the longest gap between acknowledgements since from, and how long after from that
// gap ended.
func (l Log) Stall(from time.Time) (longest, until time.Duration) {
	last := from.UnixNano()
	for _, w := range l.Acked() {
		if gap := time.Duration(w.Ended - last); gap > longest {
			longest, until = gap, time.Duration(w.Ended-from.UnixNano())
		}
		last = max(last, w.Ended)
	}
	return longest, until
}

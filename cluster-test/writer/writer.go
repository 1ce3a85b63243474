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

// A Write records one finished write. Times are nanoseconds since 1970, so that those of several
// processes of a machine can be compared.
type Write struct {
	N            int // counts from 1, in the order in which they began
	Begun, Ended int64
	Error        string `json:",omitempty"` // empty if it was acknowledged
}

// Config says what is written, and how often.
type Config struct {
	Put         func(ctx context.Context, n int) error // performs write number n
	Every       time.Duration                          // the interval at which writes start, whether or not earlier ones have finished
	MaxInFlight int                                    // no write starts while this many are in flight; 0 means no limit
	OnWrite     func(Write)                            // if not nil, it is called for each finished write, one at a time
}

// A Writer writes until it is stopped.
type Writer struct {
	stopStarting context.CancelFunc // no further write starts
	cancel       context.CancelFunc // also cancels the writes in flight
	work         sync.WaitGroup

	mu  sync.Mutex
	log Log
}

// Start begins to write.
func Start(c Config) *Writer {
	w := &Writer{}
	ctx, cancel := context.WithCancel(context.Background())
	starting, stopStarting := context.WithCancel(ctx)
	w.stopStarting, w.cancel = stopStarting, cancel
	inFlight := make(chan struct{}, cmp.Or(c.MaxInFlight, 1<<30))
	w.work.Go(func() {
		t := time.NewTicker(c.Every)
		defer t.Stop()
		for n := 1; ; n++ {
			select {
			case <-t.C:
			case <-starting.Done():
				return
			}
			select {
			case inFlight <- struct{}{}:
			case <-starting.Done():
				return
			}
			w.work.Go(func() {
				w.write(ctx, c, n)
				<-inFlight
			})
		}
	})
	return w
}

func (w *Writer) write(ctx context.Context, c Config, n int) {
	record := Write{N: n, Begun: time.Now().UnixNano()}
	err := c.Put(ctx, n)
	record.Ended = time.Now().UnixNano()
	if err != nil {
		if ctx.Err() != nil {
			return
		}
		record.Error = err.Error()
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.log = append(w.log, record)
	if c.OnWrite != nil {
		c.OnWrite(record)
	}
}

// Log returns the writes that have finished so far.
func (w *Writer) Log() Log {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.log)
}

// Stop starts no further write, and cancels those in flight after grace. A cancelled write is not
// recorded. Stop may be called again.
func (w *Writer) Stop(grace time.Duration) Log {
	w.stopStarting()
	timeout := time.AfterFunc(grace, w.cancel)
	w.work.Wait()
	timeout.Stop()
	w.cancel()
	return w.Log()
}

// A Log has the finished writes of one writer.
type Log []Write

// Acked returns the writes that were acknowledged, in the order of their acknowledgement.
func (l Log) Acked() Log {
	acked := slices.DeleteFunc(slices.Clone(l), func(w Write) bool { return w.Error != "" })
	slices.SortFunc(acked, func(a, b Write) int { return cmp.Compare(a.Ended, b.Ended) })
	return acked
}

// First returns the time from at until the acknowledgement of the first write that began after at.
func (l Log) First(at time.Time) (_ time.Duration, ok bool) {
	for _, w := range l.Acked() {
		if w.Begun > at.UnixNano() {
			return time.Duration(w.Ended - at.UnixNano()), true
		}
	}
	return 0, false
}

// Slowest returns the longest duration of a write. Time before from does not count.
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

// Package history records what processes did, so that a checker can decide afterwards
// whether it was right. Each process writes one file of JSON lines, one write(2)
// a line, so a history survives a kill -9 of its process. Simulated processes share a [Log] instead.
package history

import (
	"encoding/json"
	"fmt"
	"os"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// A Result says what the caller of an operation knows when it is over.
type Result string

const (
	OK      Result = "ok"      // it took effect
	No      Result = "no"      // it did not, and never will
	Unknown Result = "unknown" // it may have, and still may
	Wrong   Result = "wrong"   // it ended with an error that no fault explains
)

// An Op is one operation or observation. Each judge documents the fields of its kinds.
type Op struct {
	Process string `json:"-"` // the file it is from; a restarted process is another one
	ID      int64  `json:"id"`
	Recipe  string `json:"recipe,omitempty"` // what was in use; empty for what concerns all
	Client  int    `json:"client,omitempty"` // does one thing at a time
	Kind    string `json:"kind"`
	Name    string `json:"name,omitempty"` // of the lock, queue, node …

	Call   int64  `json:"call"`             // when it began, in nanoseconds of Now
	Return int64  `json:"return,omitempty"` // when it was over; 0: its process saw no end of it
	Result Result `json:"result,omitempty"` // empty: no end
	Error  string `json:"error,omitempty"`  // for people

	Fence int64    `json:"fence,omitempty"`
	N     int64    `json:"n,omitempty"` // weight, attempt, value
	Item  string   `json:"item,omitempty"`
	Items []string `json:"items,omitempty"`
	Live  bool     `json:"live,omitempty"` // the holder's context had not ended
}

// End is when the operation was over, or the end of time.
func (o Op) End() int64 {
	if o.Return == 0 {
		return 1 << 62 // judges add times to it
	}
	return o.Return
}

func (o Op) String() string {
	b, err := json.Marshal(o)
	if err != nil {
		return err.Error()
	}
	return o.Process + " " + string(b)
}

// Now is the clock of histories in nanoseconds, which all processes share: the machine's boot clock. The
// simulation puts its own in its place.
var Now = func() int64 {
	var t unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &t); err != nil {
		panic(fmt.Sprintf("read the boot clock: %v", err)) // every Linux has it
	}
	return t.Nano()
}

// A Recorder writes one process's history. Its methods may be used by many
// goroutines.
type Recorder struct {
	*journal
	recipe string
}

type journal struct {
	f    *os.File // or else:
	log  *Log
	name string

	last atomic.Int64
	lost atomic.Pointer[error]
}

// Create begins the history of the process called name, in a new file in dir.
func Create(dir, name string) (*Recorder, error) {
	f, err := os.OpenFile(path(dir, name), os.O_CREATE|os.O_EXCL|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, fmt.Errorf("begin a history: %w", err)
	}
	return &Recorder{journal: &journal{f: f}}, nil
}

// For returns a Recorder of the same history, for what happens to one recipe.
func (r *Recorder) For(recipe string) *Recorder { return &Recorder{r.journal, recipe} }

// Call records that o begins now. The caller fills in the rest and hands it to
// Return.
func (r *Recorder) Call(o Op) Op {
	o.ID, o.Call = r.last.Add(1), Now()
	r.write(o)
	return o
}

// Return records that o, which Call returned, is over now.
func (r *Recorder) Return(o Op) {
	o.Return = Now()
	r.write(o)
}

// Note records something that is over and needs no trace while it goes on. Call
// and Return may be set, and are now if not.
func (r *Recorder) Note(o Op) {
	o.ID = r.last.Add(1)
	if o.Return == 0 {
		o.Return = Now()
	}
	if o.Call == 0 {
		o.Call = o.Return
	}
	r.write(o)
}

func (r *Recorder) write(o Op) {
	if r.recipe != "" {
		o.Recipe = r.recipe
	}
	if r.log != nil {
		o.Process = r.name
		r.log.add(o)
		return
	}
	b, err := json.Marshal(o)
	if err == nil {
		_, err = r.f.Write(append(b, '\n'))
	}
	if err != nil {
		r.lost.CompareAndSwap(nil, &err)
	}
}

// Close ends the history, and says if any of it could not be written.
func (r *Recorder) Close() error {
	err := r.f.Close()
	if lost := r.lost.Load(); lost != nil {
		err = *lost
	}
	if err != nil {
		return fmt.Errorf("write a history: %w", err)
	}
	return nil
}

// Package majority records when a process last confirmed that it reaches a majority of the voters. A member, a
// connection to the members of other nodes, and a client of the recipes each keep a [Record]. All code that says
// whether a node is current reads the [Fact] that follows from it.
//
// Age alone never loses the quorum, since an idle process checks seldom. The quorum is lost when the process has asked,
// and has had no answer for [Timeout].
package majority

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"
)

// Timeout is how long a process may wait for an answer before its quorum is lost. It is longer than an election.
const Timeout = 3 * time.Second

// The causes of a lost quorum.
var (
	ErrSilent   = errors.New("no majority of the members answers")
	ErrNoMember = errors.New("no member serves this process")
	ErrNoWay    = errors.New("this node does not reach the member that leads, which takes all writes")
)

// A Fact says whether a process is current.
type Fact struct {
	Proven time.Time // when the quorum was last confirmed; zero if it never was
	Lost   error     // one of the causes; nil while the quorum is confirmed
	Wrote  time.Time // when a write last succeeded, in a process whose writes take another path than its reads
}

// AnsweredWithin reports whether the quorum is confirmed, and a majority has answered in that time.
func (f Fact) AnsweredWithin(d time.Duration) bool {
	return f.Lost == nil && (time.Since(f.Proven) < d || time.Since(f.Wrote) < d)
}

// A Source knows the Fact of a process. Its methods never block.
type Source interface {
	// Majority returns the fact, and a channel that is closed when Lost may have changed.
	Majority() (Fact, <-chan struct{})
	// Refresh starts a quorum check in the background, if the last confirmation is older than Timeout.
	Refresh()
	// OnOtherData makes the source call f before the process uses a cluster with other data.
	OnOtherData(f func()) (stop func())
}

type sourceKey struct{}

// WithSource adds s to the context of a node's etcd client, for all users of that client.
func WithSource(ctx context.Context, s Source) context.Context {
	return context.WithValue(ctx, sourceKey{}, s)
}

// SourceOf returns the Source of WithSource, or nil.
func SourceOf(ctx context.Context) Source {
	s, _ := ctx.Value(sourceKey{}).(Source)
	return s
}

// A Record notes requests that need a majority, and their answers. A caller of Asked must go on asking until it can
// call Proved. The zero value is ready to use.
type Record struct {
	sure atomic.Bool // the quorum was confirmed, and no request waits

	mu      sync.Mutex
	state   State
	timer   *time.Timer
	changed func()
}

// State is the content of a Record.
type State struct {
	Proven   time.Time // of the last answer
	Asked    time.Time // of the first request since then; zero if there was none
	Lost     bool      // that request has waited for Timeout
	Regained time.Time // when Lost last became false
}

// Waiting returns for how long no request was answered, although one was made.
func (s State) Waiting() time.Duration {
	if s.Asked.IsZero() {
		return 0
	}
	return time.Since(s.Asked)
}

// Fact returns what the state says if it is all that a process knows.
func (s State) Fact() Fact {
	if s.Lost || s.Proven.IsZero() {
		return Fact{Proven: s.Proven, Lost: ErrSilent}
	}
	return Fact{Proven: s.Proven}
}

// OnChange makes r call f after its first confirmation, and whenever the quorum is lost or regained. No lock of r is
// held then.
func (r *Record) OnChange(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.changed = f
}

// Look returns the present state.
func (r *Record) Look() State {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.state
}

// Sure reports whether the quorum was confirmed and no request waits. It takes no lock.
func (r *Record) Sure() bool { return r.sure.Load() }

// Asked notes a request that waits for its answer.
func (r *Record) Asked() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.state.Asked.IsZero() {
		return
	}
	r.state.Asked = time.Now()
	r.sure.Store(false)
	if r.timer == nil {
		r.timer = time.AfterFunc(Timeout, r.expire)
	} else {
		r.timer.Reset(Timeout)
	}
}

func (r *Record) expire() {
	r.update(func(s *State) bool {
		was := s.Lost
		s.Lost = s.Waiting() >= Timeout // an answer may have come since the timer fired
		return s.Lost != was
	})
}

// Proved notes an answer.
func (r *Record) Proved() {
	r.update(func(s *State) (news bool) {
		news = s.Lost || s.Proven.IsZero()
		if s.Proven = time.Now(); s.Lost {
			s.Regained = s.Proven
		}
		if !s.Asked.IsZero() {
			r.timer.Stop()
		}
		s.Asked, s.Lost = time.Time{}, false
		r.sure.Store(true)
		return news
	})
}

// Overheard notes a sign that there was a majority at the given time. Such a sign answers no
// request, so it counts only while the record is Sure.
func (r *Record) Overheard(at time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.Sure() && at.After(r.state.Proven) {
		r.state.Proven = at
	}
}

// Wrote notes that a write has succeeded. If the quorum is confirmed, Wrote sets the time of the confirmation to now.
// So a call that waits beside such writes does not blame the majority. A write answers no request of Asked: the quorum
// can still be lost, and only Proved brings it back.
func (r *Record) Wrote() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.state.Fact().Lost == nil {
		r.state.Proven = time.Now()
	}
}

func (r *Record) update(f func(*State) (news bool)) {
	r.mu.Lock()
	news, changed := f(&r.state), r.changed
	r.mu.Unlock()
	if news && changed != nil {
		changed()
	}
}

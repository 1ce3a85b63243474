// Package majority records when a process last confirmed that it reaches a quorum. Each etcd member has a [Record], as
// does each connection to remote members and each client of package recipes. Other code reads its summary, a [Fact].
//
// An old confirmation does not mean that the quorum is lost, since an idle process seldom checks. The quorum counts as
// lost only when a request has stayed unanswered for the duration [Timeout].
package majority

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"
)

// Timeout is how long a request may stay unanswered before the quorum counts as lost. It is longer than a raft
// election, so an ordinary leader change does not count as a loss.
const Timeout = 3 * time.Second

// The causes of a lost quorum.
var (
	ErrUnreachable       = errors.New("a majority of the members is unreachable")
	ErrNoMember          = errors.New("this process is not connected to any member")
	ErrLeaderUnreachable = errors.New("this node cannot reach the leader, which handles all writes")
)

// A Fact says whether a process reaches a majority of the voters, and when that was last confirmed.
type Fact struct {
	Proven time.Time // when the quorum was last confirmed; zero if it never was
	Lost   error     // ErrUnreachable, ErrNoMember or ErrLeaderUnreachable; nil while the quorum is confirmed
	Wrote  time.Time // when a write last succeeded; set only if writes use another connection than reads
}

// RespondedWithin reports whether the quorum is not lost, and a majority has answered within the last d.
func (f Fact) RespondedWithin(d time.Duration) bool {
	return f.Lost == nil && (time.Since(f.Proven) < d || time.Since(f.Wrote) < d)
}

// A Source provides the current Fact of a process. Its methods never block.
type Source interface {
	// Majority returns the current Fact, and a channel that is closed when Fact.Lost may have changed.
	Majority() (Fact, <-chan struct{})
	// Refresh starts a quorum check in the background, if the last confirmation is older than Timeout.
	Refresh()
	// OnOtherData registers f to be called before the process switches to a cluster with different data, such as a
	// cluster that was created again or rolled back. Leases and revisions of the old data are invalid after the switch.
	// The returned function unregisters f.
	OnOtherData(f func()) (stop func())
}

type sourceKey struct{}

// WithSource returns a copy of ctx that carries s. A node uses the result as the context of its etcd client, so that
// any code that has the client can find s with [SourceOf].
func WithSource(ctx context.Context, s Source) context.Context {
	return context.WithValue(ctx, sourceKey{}, s)
}

// SourceOf returns the Source that WithSource has added to ctx, or nil.
func SourceOf(ctx context.Context) Source {
	s, _ := ctx.Value(sourceKey{}).(Source)
	return s
}

// A Record tracks requests that need a quorum. Call Asked when one is sent, and Proved when it succeeds. After Asked
// the caller must retry until then, or the quorum would stay lost. The zero value is ready to use.
type Record struct {
	confirmed atomic.Bool // the quorum was confirmed, and no request waits

	mu       sync.Mutex
	state    State
	timer    *time.Timer
	onChange func()
}

// State is the content of a Record.
type State struct {
	Proven      time.Time // when a majority last answered
	RequestedAt time.Time // when the oldest unanswered request was made; zero if there is none
	Lost        bool      // the oldest unanswered request has waited for Timeout or longer
	Regained    time.Time // when Lost last became false
}

// Waiting returns how long the oldest unanswered request has waited, or 0 if there is none.
func (s State) Waiting() time.Duration {
	if s.RequestedAt.IsZero() {
		return 0
	}
	return time.Since(s.RequestedAt)
}

// Fact converts the state to a Fact. A quorum that was never confirmed counts as lost.
func (s State) Fact() Fact {
	if s.Lost || s.Proven.IsZero() {
		return Fact{Proven: s.Proven, Lost: ErrUnreachable}
	}
	return Fact{Proven: s.Proven}
}

// OnChange makes r call f when the quorum is confirmed for the first time, and whenever the quorum is lost or regained.
// r holds no lock while it calls f.
func (r *Record) OnChange(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.onChange = f
}

// State returns the current state.
func (r *Record) State() State {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.state
}

// Sure reports whether the quorum was confirmed, and no request is waiting for an answer. It takes no lock.
func (r *Record) Sure() bool { return r.confirmed.Load() }

// RecordRequest records that a request is waiting for the answer of a majority. It starts a timer, unless an earlier
// request is still waiting. If [Record.Proved] is not called within Timeout, the timer marks the quorum as lost.
func (r *Record) RecordRequest() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.state.RequestedAt.IsZero() {
		return
	}
	r.state.RequestedAt = time.Now()
	r.confirmed.Store(false)
	if r.timer == nil {
		r.timer = time.AfterFunc(Timeout, r.expire)
	} else {
		r.timer.Reset(Timeout)
	}
}

func (r *Record) expire() {
	r.update(func(s *State) bool {
		wasLost := s.Lost
		s.Lost = s.Waiting() >= Timeout // an answer may have come since the timer fired
		return s.Lost != wasLost
	})
}

// Proved records that a majority has answered, which confirms the quorum.
func (r *Record) Proved() {
	r.update(func(s *State) (changed bool) {
		changed = s.Lost || s.Proven.IsZero()
		s.Proven = time.Now()
		if s.Lost {
			s.Regained = s.Proven
		}
		if !s.RequestedAt.IsZero() {
			r.timer.Stop()
		}
		s.RequestedAt = time.Time{}
		s.Lost = false
		r.confirmed.Store(true)
		return changed
	})
}

// Overheard records indirect evidence that there was a majority at the given time. For example, a raft leader soon
// steps down without a majority, so a member that still leads must have had a majority recently.
//
// Such evidence only moves State.Proven forward. It cannot replace the answer to a request. So it is ignored while a
// request is waiting, and before the quorum is first confirmed.
func (r *Record) Overheard(at time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.Sure() && at.After(r.state.Proven) {
		r.state.Proven = at
	}
}

// Wrote records that a write has succeeded. Unless the quorum is lost, it sets State.Proven to the current time. This
// helps when one call times out while other writes succeed: that call sees that the quorum was confirmed recently, and
// so does not report a lost quorum.
//
// Unlike [Record.Proved], Wrote does not stop the timer that [Record.RecordRequest] has started. It also does not make
// a lost quorum count as regained.
func (r *Record) Wrote() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.state.Fact().Lost == nil {
		r.state.Proven = time.Now()
	}
}

func (r *Record) update(f func(*State) (changed bool)) {
	r.mu.Lock()
	changed := f(&r.state)
	onChange := r.onChange
	r.mu.Unlock()
	if changed && onChange != nil {
		onChange()
	}
}

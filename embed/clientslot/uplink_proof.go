package clientslot

import (
	"context"
	"fmt"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/connectivity"

	"github.com/quorate/quorate/internal/majority"
	"github.com/quorate/quorate/internal/wait"
)

// An uplink has two ways, and keeps a record for each. Answers to linearizable reads prove the
// majority. Answers of the leader prove the way that writes take. The process's own calls supply both.
// The uplink adds requests only while a call is late, or when none was made for long.

// proofKey is the key for test reads. It is never written: a linearizable read needs a majority even
// if the key is absent.
var proofKey = []byte("/quorate/v1/sys/proof")

const (
	// provePause is how long a late call may still supply the proof itself. It is also the pause between
	// two test requests.
	provePause = time.Second
	// idleSlack lets a read that the process makes every askEvery come before the uplink's own.
	idleSlack = 250 * time.Millisecond
)

// A Reacher is a [Members] that can reach the leader's node without a new connection. So machines that
// never write take no place at the leader.
type Reacher interface {
	// Reach returns nil if the node whose member leads answers. ask is as for Lead.
	Reach(ctx context.Context, ask func(context.Context) (uint64, error)) error
}

// Fact says whether the process is current while u serves it.
func (u *Uplink) Fact() majority.Fact {
	f := factOf(u.reads.Look(), u.writes.Look(), u.far.ActiveConnection().GetState() == connectivity.Ready, time.Now())
	if at := u.wrote.Load(); at != nil {
		f.Wrote = *at
	}
	return f
}

// factOf joins the records of both ways. connected says that there is a connection for reads.
func factOf(reads, writes majority.State, connected bool, now time.Time) majority.Fact {
	f := reads.Fact()
	if writes.Lost && writes.Asked.Before(f.Proven) {
		f.Proven = writes.Asked
	}
	switch {
	case f.Lost != nil && !connected:
		f.Lost = majority.ErrNoMember
	case f.Lost != nil || !writes.Lost:
	case now.Sub(reads.Regained) < majority.Timeout: // the majority is just back, and the way may be open
		f.Lost = majority.ErrSilent
	default:
		f.Lost = majority.ErrNoWay
	}
	return f
}

// current is the time for which an uplink has not lost its proof.
type current struct {
	mu  sync.Mutex
	ctx context.Context // has ended while the proof is lost
	end context.CancelFunc
}

func (u *Uplink) factChanged() {
	c := &u.current
	c.mu.Lock()
	if u.reads.Look().Lost || u.writes.Look().Lost {
		c.end()
	} else if c.ctx.Err() != nil {
		c.ctx, c.end = context.WithCancel(u.life)
	}
	c.mu.Unlock()
	if s := u.slot.Load(); s != nil {
		s.factChanged()
	}
}

// whileCurrent returns a context that also ends when the proof is lost. A member ends the watches that
// require a leader when it has none. If no member is reached, the uplink has to do that.
func (u *Uplink) whileCurrent(ctx context.Context) (context.Context, func()) {
	u.current.mu.Lock()
	defer u.current.mu.Unlock()
	ctx, end := wait.Either(ctx, u.current.ctx)
	if u.current.ctx.Err() != nil {
		end() // Either would do that a moment later
	}
	return ctx, end
}

// Refresh asks for a new proof in the background, if the last one is older than majority.Timeout.
func (u *Uplink) Refresh() {
	if s := u.reads.Look(); s.Asked.IsZero() && time.Since(s.Proven) >= majority.Timeout {
		wait.Poke(u.wanted)
	}
}

// DoubtWay says that the leader may be out of reach. The uplink then asks until it answers.
func (u *Uplink) DoubtWay() {
	u.writes.Asked()
	wait.Poke(u.wayLate)
	u.doubtReads() // without a majority there is no leader, and the way is not to blame
}

func (u *Uplink) doubtReads() {
	u.reads.Asked()
	wait.Poke(u.late)
}

// Read makes one linearizable read.
func (u *Uplink) Read(ctx context.Context) error {
	_, err := u.calls.KV.Range(ctx, &pb.RangeRequest{Key: proofKey, CountOnly: true})
	return err
}

// ProveWay returns nil if the leader answers, or has just done so. Its error wraps majority.ErrNoWay.
func (u *Uplink) ProveWay(ctx context.Context) (err error) {
	if s := u.writes.Look(); s.Asked.IsZero() && time.Since(s.Proven) < provePause {
		return nil
	}
	if r, ok := u.to.(Reacher); ok && u.lead.GetState() == connectivity.Idle {
		done := u.whenLate(func(time.Time) { u.DoubtWay() })
		if err = r.Reach(ctx, u.Leader); err == nil {
			u.writes.Proved()
		}
		done()
	} else {
		// Only the leader answers a renewal, also for a lease that does not exist. A renewal changes
		// nothing and needs no space, so a leader that is busy or full answers too.
		_, err = led(ctx, u, func(ctx context.Context) (*pb.LeaseKeepAliveResponse, error) { return u.leases.renew(ctx, 0) })
	}
	if err != nil {
		u.DoubtWay()
		return fmt.Errorf("%w: %w", majority.ErrNoWay, err)
	}
	return nil
}

// proveMajority reads for as long as its record waits for an answer. It also reads when no read was
// answered for askEvery. Otherwise a process that only watches would not notice that its member hangs.
func (u *Uplink) proveMajority() {
	idle := time.NewTimer(askEvery)
	defer idle.Stop()
	for {
		select {
		case <-u.life.Done():
			return
		case <-u.late:
			wait.Sleep(u.life, provePause)
		case <-u.wanted:
			u.reads.Asked()
		case <-idle.C:
			if time.Since(u.reads.Look().Proven) >= askEvery {
				u.reads.Asked()
			}
		}
		u.askIfWaiting(&u.reads, u.Read)
		if s := u.reads.Look(); s.Asked.IsZero() {
			idle.Reset(time.Until(s.Proven.Add(askEvery + idleSlack)))
		} else {
			wait.Poke(u.late)
		}
	}
}

// proveWay asks the leader for as long as its record waits for an answer.
func (u *Uplink) proveWay() {
	for {
		select {
		case <-u.life.Done():
			return
		case <-u.wayLate:
		}
		if wait.Sleep(u.life, provePause) {
			u.askIfWaiting(&u.writes, u.ProveWay) // a failure signals wayLate
		}
	}
}

func (u *Uplink) askIfWaiting(r *majority.Record, ask func(context.Context) error) {
	if !r.Look().Asked.IsZero() {
		ctx, cancel := context.WithTimeout(u.life, dialPatience)
		defer cancel()
		ask(ctx) // the record has the outcome
	}
}

package recipes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/recipes/internal/session"
)

// maxFormer is how many former claims one put replaces. Each also needs a void key, and a
// transaction has at most 128 operations.
const maxFormer = 50

// A claimState is what the goroutine of a registration knows about its claim.
type claimState struct {
	cl      *session.Claim
	sent    int   // version in all tries of its put; 0 if there was none, -1 if they differ
	mod     int64 // revision of the value on the server; 0 until the put is confirmed
	version int   // version on the server; 0 if unknown

	compared bool // whether the instances of other nodes were looked at since the put
}

// A step is the next action that brings the server to the declared state.
type step uint8

const (
	stepWait    step = iota // nothing to do
	stepMove                // take a new claim
	stepPut                 // put it
	stepRewrite             // change its value
)

// next decides that step. over says whether the session is lost or the key gone; declared is
// the version that the server should have.
func (p claimState) next(over bool, declared int) step {
	switch {
	case p.cl == nil || over:
		return stepMove
	case p.mod == 0:
		return stepPut
	case p.version != declared:
		return stepRewrite
	}
	return stepWait
}

// run keeps the instance on the server until the registration or the client is closed. Then it
// removes it.
func (r *Registration) run() {
	var p claimState
	for try := 0; r.ctx.Err() == nil; {
		err := r.advance(&p)
		r.report(p, err)
		if err == nil {
			try = 0
			continue
		}
		try++
		r.c.engine.Log.Debug("not registered as declared", "instance", r.id, "error", err)
		wait.Backoff(r.ctx, try)
	}
	r.leave(p)
}

// advance does one step, or waits until there may be one.
func (r *Registration) advance(p *claimState) error {
	r.mu.Lock()
	declared, in := r.declared, r.shownLocked()
	r.mu.Unlock()
	next := p.next(p.cl != nil && p.isOver(), declared)
	if r.base != "" && next != stepMove && next != stepPut && !p.compared {
		return r.compare(p)
	}
	switch next {
	case stepMove:
		return r.move(p)
	case stepPut:
		return r.put(p, in.encode(), declared)
	case stepRewrite:
		return r.rewrite(p, in.encode(), declared)
	}
	if e, ok := p.cl.Entry(); ok && e.Mod > p.mod { // somebody changed the value by hand, and may have removed its lease
		p.mod, p.version = e.Mod, 0
		return nil
	}
	select {
	case <-r.dirty:
	case <-p.cl.Wake:
	case <-p.cl.Session.Gone.Done():
	case <-r.ctx.Done():
	}
	return nil
}

// move makes a new claim under the live session.
func (r *Registration) move(p *claimState) error {
	if p.cl != nil {
		r.former = append(slices.DeleteFunc(r.former, (*session.Claim).IsWithdrawn), p.cl)
		r.k.Hurry() // if the key is gone, the whole lease may be
		*p = claimState{}
	}
	s, err := r.k.Session(r.ctx)
	if err == nil {
		p.cl = r.c.engine.Part(session.Service, r.service, fmt.Sprintf("%x.", int64(s.ID))).Enter(s)
		r.stays = append(r.stays, s.Stay())
	}
	return err
}

func (r *Registration) put(p *claimState, value string, version int) error {
	if p.sent == 0 {
		p.sent = version
	} else if p.sent != version {
		p.sent = -1
	}
	rev, _, _ := p.cl.Look()
	if rev == 0 {
		err := r.send(p.cl, value)
		rev, _, _ = p.cl.Look()
		if rev == 0 {
			return r.refused(p, err)
		}
	}
	p.mod, p.version = rev, max(p.sent, 0) // confirmed by an answer or by the copy
	for _, old := range r.former {
		old.Withdraw()
	}
	r.releaseLeases(len(r.stays) - 1)
	return nil
}

// releaseLeases releases the first n leases that the registration has used.
func (r *Registration) releaseLeases(n int) {
	for _, leave := range r.stays[:n] {
		leave()
	}
	r.stays = r.stays[n:]
}

// replace returns the operations that remove the former claims in the transaction that puts the
// new one. Readers go by the newest claim of an ID: they see no gap, and no late put looks
// newer. Void keys on the new lease block the former claims, until their withdrawals have written
// void keys on the old leases.
func (r *Registration) replace(by *session.Claim) (ops []clientv3.Op) {
	for _, old := range r.former[max(len(r.former)-maxFormer, 0):] {
		ops = append(ops, old.ReplacedBy(by)...)
	}
	return ops
}

// send puts the claim. It stops waiting for the answer when the session is lost, or when the claim's copy shows that it
// exists.
func (r *Registration) send(cl *session.Claim, value string) error {
	ctx, cancel := cl.Session.During(r.ctx)
	var watching sync.WaitGroup
	watching.Go(func() {
		defer cancel()
		for rev, gone := int64(0), false; rev == 0 && !gone; rev, _, gone = cl.Look() {
			select {
			case <-cl.Wake:
			case <-ctx.Done():
				return
			}
		}
	})
	err := cl.Put(ctx, value, false, r.replace(cl)...)
	cancel()
	watching.Wait()
	return err
}

func (r *Registration) rewrite(p *claimState, value string, version int) error {
	ctx, cancel := p.cl.Session.During(r.ctx)
	defer cancel()
	now, done, err := p.cl.Rewrite(ctx, value, p.mod)
	if err != nil {
		return r.refused(p, err)
	}
	p.mod = max(p.mod, now)
	if done {
		p.version = version
	}
	return nil
}

// refused returns the error of a write; nil if the claim is over, since the next step then
// deals with it.
func (r *Registration) refused(p *claimState, err error) error {
	if session.LeaseGone(err) {
		p.cl.Session.End(session.ErrLeaseGone)
	}
	if p.isOver() {
		return nil
	}
	return err
}

// isOver reports whether the claim's session is lost or its key gone.
func (p *claimState) isOver() bool {
	_, _, gone := p.cl.Look()
	return gone || p.cl.Session.IsLost()
}

// report tells everybody who waits.
func (r *Registration) report(p claimState, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.standing, r.trouble = p.version, nil
	r.c.engine.NoteCorrupt(err)
	r.k.NoteBusy(err)
	if err != nil && session.Refused(err) {
		r.trouble = err
	}
	r.moved.Broadcast()
}

// leave removes the instance for good.
func (r *Registration) leave(p claimState) {
	r.releaseLeases(len(r.stays))
	claims := r.former
	if p.cl != nil {
		claims = append(claims, p.cl)
	}
	for _, cl := range claims {
		cl.Withdraw()
	}
	r.c.end() // the client may close now; the engine finishes the withdrawals
	for _, cl := range claims {
		w := cl.Withdraw()
		if err := w.Wait(context.Background()); err != nil && !errors.Is(err, session.ErrKeyGone) && !errors.Is(err, session.ErrLeaseGone) {
			r.err = fmt.Errorf("deregister %s: %w", r.id, err)
		}
	}
	close(r.gone)
}

// A cluster that was set up anew has no registrations at first, and one that was restored has
// old ones. The registered processes still run. Each notices within a third of its TTL, and
// registers again. Until then readers see the instances of before, marked as stale.

var errFormer = errors.New("the cluster was recreated or restored, and some instances have not registered again yet")

// formers are the former instances that the cluster does not have yet.
type formers struct {
	records []*record // one for each ID, by ID
	since   time.Time
	timeout time.Duration
	end     *time.Timer // forgets them
}

func findID(rs []*record, id string) (int, bool) {
	return slices.BinarySearchFunc(rs, id, func(r *record, id string) int { return strings.Compare(r.ID, id) })
}

// take returns the usage of an instance that has registered again, and forgets it here; nil if
// it is not awaited.
func (f *formers) take(id string) *usage {
	i, found := findID(f.records, id)
	if !found {
		return nil
	}
	use := f.records[i].use
	f.records = slices.Delete(slices.Clone(f.records), i, i+1)
	return use
}

// among returns the records that readers see: those in now, one for each ID, and those still
// awaited.
func (f *formers) among(now []*record) []*record {
	if len(f.records) == 0 {
		return now
	}
	all := slices.Concat(now, f.records)
	slices.SortFunc(all, byID)
	return all
}

// await keeps those of rs that the cluster does not have, for a time in which they can
// register again. That time starts again with each Reset, since nobody can register while the
// cluster is unreachable.
func (c *catalog) await(rs []*record) {
	f := &c.formers
	f.records = nil
	for _, r := range rs {
		if _, back := findID(c.order, r.ID); !back {
			f.records = append(f.records, r)
		}
	}
	if f.end != nil {
		f.end.Stop()
	}
	if len(f.records) == 0 {
		return
	}
	var end *time.Timer
	end = time.AfterFunc(f.timeout, func() {
		c.copy.Adjust(func(follows bool) bool {
			over := f.end == end && follows // else the next Reset decides
			if over {
				f.records = nil
			}
			return over
		})
	})
	f.end = end
}

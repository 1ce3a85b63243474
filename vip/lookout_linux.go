package vip

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/internal/leasemark"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/space"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/recipes"
)

const (
	vacantFor = 20 * time.Second // without a holder, before that is a problem

	lookEvery   = 5 * time.Second  // while the addresses have a holder
	lookSoon    = time.Second      // while they may have none
	lookTimeout = 5 * time.Second  // for the requests of one look
	namesEvery  = 30 * time.Second // between two searches through all elections
)

// A lookout watches the cluster for one call of Hold. It knows whether a node has one of the addresses, and tells
// the node if they have no holder, or two.
type lookout struct {
	client    *recipes.Client
	name      string
	addresses []netip.Addr
	holds     atomic.Bool // this call has the addresses

	mu         sync.Mutex
	unfit      error // why the health check fails
	ended      error // why the last term has failed, if the addresses have had no holder since
	nodesRead  bool  // readNodes has once ended in time
	listed     error // names the other member that etcd lists with one of the addresses
	advertised error // names the running node that advertises one of the addresses

	// Owned by run:
	fence    int64     // of the leader at the last look; 0 if there was none
	vacant   time.Time // since when there is known to be no holder; zero if that is not known
	searched time.Time // when this holder last found no other name
	twice    []problem.Problem
}

func (l *lookout) setUnfit(why error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.unfit = why
}

func (l *lookout) setEnded(why error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ended = why
}

// run looks until ctx ends. Its problems end with it.
func (l *lookout) run(ctx context.Context) {
	alert := l.client.Alert()
	defer alert.Set()
	for {
		problems, pause := l.look(ctx)
		alert.Set(problems...)
		if !wait.Sleep(ctx, pause) {
			return
		}
	}
}

// look returns the problems, and when to look again.
func (l *lookout) look(ctx context.Context) ([]problem.Problem, time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, lookTimeout)
	defer cancel()
	l.readNodes(ctx)
	info, err := l.client.Election(l.name).Info(ctx)
	if err != nil { // without a majority the holder is unknown, and the node has a problem of its own
		l.vacant = time.Time{}
		return nil, lookSoon
	}
	former := l.fence
	l.fence = 0
	if info.Leader != nil {
		l.fence = info.Leader.Fence
	}
	// A machine that cannot take the addresses leads for a moment, again and again. So a leader counts as a
	// holder only when it is seen twice.
	if l.fence != 0 && l.fence == former {
		l.vacant = time.Time{}
		l.setEnded(nil)
		return l.otherNames(ctx), lookEvery
	}
	l.searched = time.Time{}
	if l.vacant.IsZero() {
		l.vacant = time.Now()
	}
	if time.Since(l.vacant) < vacantFor {
		return nil, lookSoon
	}
	return []problem.Problem{{
		Code: "vip-no-holder",
		What: fmt.Sprintf("no machine has the virtual IP %v (%s)", l.addresses[0], problem.Name(l.name)),
		Why:  "this machine cannot acquire it: " + l.hindrance(ctx),
		Do:   "correct the address if it is mistyped, or else fix the cause on one machine, which then takes the address automatically",
	}}, lookSoon
}

// hindrance says why this machine does not have the addresses, although no other one does.
func (l *lookout) hindrance(ctx context.Context) string {
	l.mu.Lock()
	unfit := l.unfit
	ended := l.ended
	l.mu.Unlock()
	if unfit != nil {
		return reasonOf(unfit)
	}
	// This writes nothing: a member looks at its space first, and then refuses the empty key.
	_, err := l.client.Etcd().Put(space.Reserve(ctx), "", "")
	switch {
	case errors.Is(space.Cause(err), space.ErrDiskFull):
		return "its disk is full, or that of a machine which the majority needs"
	case ended != nil:
		return reasonOf(ended)
	}
	return "its check does not return, or the cluster refuses it as a candidate, as a full database does"
}

// reasonOf returns the text of an error without its advice, which is meant for a start that has failed.
func reasonOf(err error) string {
	if p, ok := err.(*problem.Error); ok {
		return p.What + ": " + p.Why
	}
	return err.Error()
}

// otherNames returns a problem for each other name under which one of the addresses is held. Only a holder searches.
func (l *lookout) otherNames(ctx context.Context) []problem.Problem {
	if !l.holds.Load() || time.Since(l.searched) < namesEvery {
		return nil
	}
	all, err := l.client.Elections(ctx)
	if err != nil {
		return l.twice
	}
	l.twice = nil
	for _, e := range all {
		if e.Name == l.name || e.Leader == nil {
			continue
		}
		theirs := strings.Fields(e.Leader.Value)
		i := slices.IndexFunc(l.addresses, func(a netip.Addr) bool { return slices.Contains(theirs, a.String()) })
		if i < 0 || !l.hasExactTTL(ctx, e.Leader.Key) {
			continue
		}
		l.twice = append(l.twice, problem.Problem{
			Code: "vip-two-names",
			What: fmt.Sprintf("the virtual IP %v is held twice, under the names %s and %s", l.addresses[i], problem.Name(min(l.name, e.Name)), problem.Name(max(l.name, e.Name))),
			Why:  "each name has a holder of its own, so two machines answer for the address",
			Do:   "use one name for the address on all machines, or give one of the names another address",
		})
	}
	if len(l.twice) == 0 {
		l.searched = time.Now()
	}
	return l.twice
}

// hasExactTTL reports whether the lease of a claim has a mark, as that of each virtual IP does. The leader of an
// ordinary election may have the address as its value only to tell clients where to go.
func (l *lookout) hasExactTTL(ctx context.Context, key string) bool {
	claim, err := l.client.Etcd().Get(ctx, key)
	if err != nil || len(claim.Kvs) == 0 {
		return false
	}
	mark, err := l.client.Etcd().Get(ctx, leasemark.Mark{Lease: claim.Kvs[0].Lease}.Key())
	return err == nil && len(mark.Kvs) > 0
}

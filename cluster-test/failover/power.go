package failover

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/quorate/quorate/cluster-test/rig"
)

// PowerCuts has two times for each power cut of a machine that holds a lock.
type PowerCuts struct {
	Writes []time.Duration // until a new write has succeeded on both other nodes
	Locks  []time.Duration // until another node holds the lock
}

// MeasurePowerCuts cuts the power of the raft leader, or of a follower, in a cluster of ours and in one of stock etcd at
// once. The processes are frozen, so that they neither respond nor refuse, and are killed afterwards.
func MeasurePowerCuts(ctx context.Context, site *rig.Site, times int, ofLeader bool) (ours, stock PowerCuts, err error) {
	self, err := os.Executable()
	if err != nil {
		return ours, stock, err
	}
	var clusters []*cluster
	defer func() {
		for _, c := range clusters {
			err = errors.Join(err, c.close())
		}
	}()
	for _, isStock := range []bool{false, true} {
		c, err := form(ctx, site, Loss{}, kind{program: self, stock: isStock})
		clusters = append(clusters, c)
		if err != nil {
			return ours, stock, err
		}
	}
	errs := make([]error, len(clusters))
	var runs sync.WaitGroup
	for j, results := range []*PowerCuts{&ours, &stock} {
		runs.Go(func() {
			for i := range times {
				// The cuts are spread evenly over the interval between two renewals of the lease.
				heldFor := time.Second + lockTTL/3*time.Duration(i)/time.Duration(times)
				if err := clusters[j].cutPower(ctx, fmt.Sprint("lock", i), ofLeader, heldFor, results); err != nil {
					errs[j] = clusters[j].explain(err)
					return
				}
			}
		})
	}
	runs.Wait()
	return ours, stock, errors.Join(errs...)
}

func (c *cluster) cutPower(ctx context.Context, lock string, ofLeader bool, heldFor time.Duration, results *PowerCuts) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	at, err := c.leader(ctx)
	if err != nil {
		return err
	}
	if !ofLeader {
		at++
	}
	victim, survivors := c.members[at%nodes], []*process{c.members[(at+1)%nodes], c.members[(at+2)%nodes]}
	if err := victim.ask(ctx, hold+" "+lock, nil); err != nil {
		return err
	}
	if _, err := victim.holds(ctx); err != nil {
		return err
	}
	waiter := survivors[0]
	if err := errors.Join(waiter.ask(ctx, hold+" "+lock, nil), waiter.ask(ctx, begin, nil), survivors[1].ask(ctx, begin, nil)); err != nil {
		return err
	}
	time.Sleep(heldFor)
	victim.server().Signal(syscall.SIGSTOP)
	victim.Signal(syscall.SIGSTOP)
	cut := time.Now()
	var pause time.Duration
	for _, m := range survivors {
		first, err := m.first(ctx, cut)
		if err != nil {
			return err
		}
		pause = max(pause, first)
	}
	for _, m := range survivors {
		if err := m.ask(ctx, quiet, nil); err != nil {
			return err
		}
	}
	since, err := waiter.holds(ctx)
	if err != nil {
		return err
	}
	results.Writes, results.Locks = append(results.Writes, pause), append(results.Locks, time.Unix(0, since).Sub(cut))
	victim.kill()
	return victim.again(ctx)
}

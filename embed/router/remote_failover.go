package router

import (
	"context"
	"net"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/quorate/quorate/internal/wait"
)

// The Remote fails over from a member that does not respond within unreachableTimeout. A member that responds but
// cannot serve reads gets the longer unavailableTimeout, because the cause may be only an election.
const (
	overdueDelay       = 250 * time.Millisecond // a pending call starts a check after this time
	unreachableTimeout = 150 * time.Millisecond
	unavailableTimeout = time.Second
	maxProbeInterval   = time.Second
)

// Probing another member costs it a handshake. If all members are slow because they are busy, the probes of a thousand
// nodes would keep them busy. So after a few needless probes, a node limits their rate.
const (
	maxFalseAlarms    = 3
	falseAlarmPenalty = 5 * time.Second
)

// whileOverdue calls check repeatedly, from overdueDelay on until done is called.
func (rc *Remote) whileOverdue(check func(since time.Time)) (done func()) {
	ctx, cancel := context.WithCancel(rc.ctx)
	t := time.AfterFunc(overdueDelay, func() {
		since := time.Now().Add(-overdueDelay)
		for delay := unreachableTimeout / 3; ctx.Err() == nil; delay = min(2*delay, maxProbeInterval) {
			check(since)
			since = time.Now()
			wait.Sleep(ctx, delay)
		}
	})
	return func() { t.Stop(); cancel() }
}

// maybeFailOver runs when a call is overdue. If the serving member has completed no read since the given time, it
// probes another member, and fails over if that probe succeeds.
func (rc *Remote) maybeFailOver(since time.Time) {
	if !rc.probing.CompareAndSwap(false, true) {
		return
	}
	defer rc.probing.Store(false)
	// Only linearizable reads count: a partitioned member still serves serializable ones.
	served := func() bool { return rc.reads.State().Proven.After(since) }
	reads := rc.client.ActiveConnection()
	for {
		if reads.GetState() != connectivity.Ready {
			return // no member serves yet, and Dial is already trying all of them
		}
		ctx, cancel := context.WithTimeout(rc.ctx, unreachableTimeout)
		_, err := pb.NewMaintenanceClient(reads).Status(ctx, &pb.StatusRequest{})
		if err == nil && !served() {
			rc.Read(ctx) // the late call may only be large, and would take as long on another member
		}
		cancel()
		if served() || rc.ctx.Err() != nil {
			return
		}
		if err != nil || time.Since(since) >= unavailableTimeout {
			break
		}
		wait.Sleep(rc.ctx, unreachableTimeout/3)
	}
	if time.Until(rc.probePenaltyUntil) > (maxFalseAlarms-1)*falseAlarmPenalty {
		return
	}
	ctx, cancel := context.WithTimeout(rc.ctx, dialTimeout)
	defer cancel()
	conn, err := rc.members.Other(ctx)
	switch better := err == nil && probeConn(ctx, conn); {
	case served(): // the serving member was only slow
		rc.probePenaltyUntil = time.Now().Add(max(0, time.Until(rc.probePenaltyUntil)) + falseAlarmPenalty)
	case better:
		rc.members.Leave()
	}
}

// probeConn reports whether a read on conn succeeds. It closes conn.
func probeConn(ctx context.Context, conn net.Conn) bool {
	defer conn.Close()
	once := make(chan net.Conn, 1)
	once <- conn
	dial := func(context.Context, string) (net.Conn, error) {
		select {
		case c := <-once:
			return c, nil
		default:
			return nil, net.ErrClosed
		}
	}
	c, err := grpc.NewClient("passthrough:///other",
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithContextDialer(dial))
	if err != nil {
		return false
	}
	defer c.Close()
	_, err = pb.NewKVClient(c).Range(ctx, &pb.RangeRequest{Key: quorumCheckKey, CountOnly: true})
	return err == nil
}

package clientslot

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

// The Uplink leaves a member that has not answered at all for the duration noAnswer. It waits longer, noService, for a
// member that answers but cannot serve reads, because the cause may be only an election.
const (
	overdue   = 250 * time.Millisecond // an unanswered call starts a check after this time
	noAnswer  = 150 * time.Millisecond
	noService = time.Second
	doubtMost = time.Second // the longest pause between two checks
)

// A second opinion is a test read on another member, and costs that member a handshake. If all members
// are slow because they are busy, a thousand nodes would keep asking for second opinions, and so keep
// the members busy. So after a few needless second opinions, a node limits their rate.
const (
	falseAlarms   = 3
	falseAlarmFor = 5 * time.Second
)

// whenLate calls look again and again for as long as a call stays unanswered.
func (u *Uplink) whenLate(look func(since time.Time)) (done func()) {
	ctx, cancel := context.WithCancel(u.life)
	t := time.AfterFunc(overdue, func() {
		since := time.Now().Add(-overdue)
		for pause := noAnswer / 3; ctx.Err() == nil; pause = min(2*pause, doubtMost) {
			look(since)
			since = time.Now()
			wait.Sleep(ctx, pause)
		}
	})
	return func() { t.Stop(); cancel() }
}

// compare runs when a call is late. If the serving member has answered no read since the given time,
// compare makes a test read on another member, and leaves the serving member if that read succeeds.
func (u *Uplink) compare(since time.Time) {
	if !u.doubted.CompareAndSwap(false, true) {
		return
	}
	defer u.doubted.Store(false)
	// Only linearizable reads count: a member that is cut off still answers from its own copy.
	served := func() bool { return u.reads.Look().Proven.After(since) }
	reads := u.client.ActiveConnection()
	for {
		if reads.GetState() != connectivity.Ready {
			return // no member serves yet, and Dial is already trying all of them
		}
		ctx, cancel := context.WithTimeout(u.life, noAnswer)
		_, err := pb.NewMaintenanceClient(reads).Status(ctx, &pb.StatusRequest{})
		if err == nil && !served() {
			u.Read(ctx) // the late call may only be large, and would take as long on another member
		}
		cancel()
		if served() || u.life.Err() != nil {
			return
		}
		if err != nil || time.Since(since) >= noService {
			break
		}
		wait.Sleep(u.life, noAnswer/3)
	}
	if time.Until(u.excused) > (falseAlarms-1)*falseAlarmFor {
		return
	}
	ctx, cancel := context.WithTimeout(u.life, dialTimeout)
	defer cancel()
	conn, err := u.to.Other(ctx)
	switch better := err == nil && answers(ctx, conn); {
	case served(): // the serving member was only slow
		u.excused = time.Now().Add(max(0, time.Until(u.excused)) + falseAlarmFor)
	case better:
		u.to.Leave()
	}
}

// answers reports whether a read on conn succeeds. It closes conn.
func answers(ctx context.Context, conn net.Conn) bool {
	defer conn.Close()
	once := make(chan net.Conn, 1)
	once <- conn
	c, err := grpc.NewClient("passthrough:///other", grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) {
		select {
		case c := <-once:
			return c, nil
		default:
			return nil, net.ErrClosed
		}
	}))
	if err != nil {
		return false
	}
	defer c.Close()
	_, err = pb.NewKVClient(c).Range(ctx, &pb.RangeRequest{Key: quorumCheckKey, CountOnly: true})
	return err == nil
}

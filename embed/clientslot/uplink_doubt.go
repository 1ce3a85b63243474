package clientslot

import (
	"context"
	"net"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/quorate/quorate/internal/wait"
)

// A member that does not answer at all is left sooner than one that answers and cannot serve,
// since that may be an election.
const (
	overdue   = 250 * time.Millisecond // after which an unanswered call is a doubt
	noAnswer  = 150 * time.Millisecond
	noService = time.Second
	doubtMost = time.Second // between two looks
)

// A second opinion costs a member a handshake. If all members are slow because they are busy, each of a
// thousand nodes would ask for one again and again, and keep them busy. So after some that were not
// needed a node asks for one only so often.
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

// compare asks another member what this one has not answered since then, and moves there if that
// one does.
func (u *Uplink) compare(since time.Time) {
	if !u.doubted.CompareAndSwap(false, true) {
		return
	}
	defer u.doubted.Store(false)
	served := func() bool { return u.heard.Load() > int64(since.Sub(u.began)) }
	for time.Since(since) < noService {
		ctx, cancel := context.WithTimeout(u.life, noAnswer)
		_, err := pb.NewMaintenanceClient(u.far.ActiveConnection()).Status(ctx, &pb.StatusRequest{})
		cancel()
		if served() || u.life.Err() != nil {
			return
		}
		if err != nil {
			break
		}
		wait.Sleep(u.life, noAnswer/3)
	}
	if time.Until(u.excused) > (falseAlarms-1)*falseAlarmFor {
		return
	}
	ctx, cancel := context.WithTimeout(u.life, dialPatience)
	defer cancel()
	conn, err := u.to.Other(ctx)
	switch better := err == nil && answers(ctx, conn); {
	case served(): // it was only slow
		u.excused = time.Now().Add(max(0, time.Until(u.excused)) + falseAlarmFor)
	case better:
		u.to.Leave()
	}
}

// answers reads on a connection of its own, which it closes.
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
	_, err = pb.NewKVClient(c).Range(ctx, &pb.RangeRequest{Key: proofKey, CountOnly: true})
	return err == nil
}

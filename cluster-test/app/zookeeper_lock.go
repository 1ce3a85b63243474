package app

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
)

// ZooTimeout is that of the sessions at the ZooKeeper port. It is the shortest there is.
const ZooTimeout = 4 * time.Second

const (
	zooSilence = ZooTimeout * 2 / 3 // after which ZooKeeper's clients give up their locks
	zooPath    = "/lock"
	zooName    = "zookeeper-lock" + zooPath
)

// zooLocks: all processes want one lock, through the ZooKeeper port of their node. The lock is an ephemeral znode, and
// the zxid of its creation is the fence.
type zooLocks struct{ *app }

func newZooLocks(a *app) use { return zooLocks{a} }

func (l zooLocks) work(ctx context.Context) {
	for ; ctx.Err() == nil; sleep(ctx, rand.N(l.Pace)) {
		l.once(ctx, zooTurn())
	}
}

// zooTurn returns for how long the next holder keeps the lock. Two holders can overlap only if the first one still wants
// the lock when its session has expired, so one turn in three lasts for many timeouts.
func zooTurn() time.Duration {
	if rand.N(3) == 0 {
		return 6 * ZooTimeout
	}
	return rand.N(2 * ZooTimeout)
}

// afterFaults checks that each process can have the lock.
func (l zooLocks) afterFaults(ctx context.Context) error {
	for ; ; sleep(ctx, time.Second) {
		if err := l.once(ctx, 0); err == nil || ctx.Err() != nil {
			return err
		}
	}
}

// once takes the lock in a new session, and holds it for that long.
func (l zooLocks) once(ctx context.Context, keep time.Duration) error {
	conn, err := dialZoo()
	if err != nil {
		return err
	}
	var confirming sync.WaitGroup
	defer confirming.Wait()
	defer conn.Close()
	h := &zooHold{conn: conn}

	o := l.rec.Call(history.Op{Kind: judge.Acquire, Name: zooName})
	if err := h.take(ctx); err != nil {
		o.Result, o.Error = history.No, err.Error()
		l.rec.Return(o)
		return err
	}
	o.Result, o.Fence = history.OK, h.fence
	l.rec.Return(o)

	ctx, cancel := context.WithTimeout(ctx, keep)
	defer cancel()
	confirming.Go(func() {
		for ctx.Err() == nil && h.confirm() == nil {
			sleep(ctx, ZooTimeout/3)
		}
	})
	value, err := l.resource.Do(judge.Read, zooName, h.fence, 0)
	for ; err == nil && ctx.Err() == nil; sleep(ctx, l.glance()) {
		now := history.Now()
		if now >= h.until.Load() {
			break
		}
		l.rec.Note(history.Op{Kind: judge.HolderSample, Name: zooName, Fence: h.fence, Result: history.OK, Call: now})
		value++
		_, err = l.resource.Do(judge.Write, zooName, h.fence, value)
	}
	return nil
}

func dialZoo() (*zk.Conn, error) { return dialZooAt(WithPorts.ZooKeeper) }

func dialZooAt(port int) (*zk.Conn, error) {
	conn, _, err := zk.Connect([]string{fmt.Sprint("127.0.0.1:", port)}, ZooTimeout,
		zk.WithLogger(log.New(io.Discard, "", 0)), zk.WithMaxConnBufferSize(4<<10))
	return conn, err
}

// KeepZooLock takes the lock of the workload zookeeper-lock, in a session that lasts as long as the process.
func KeepZooLock(ctx context.Context) error {
	conn, err := dialZoo()
	if err != nil {
		return err
	}
	return (&zooHold{conn: conn}).take(ctx)
}

// A zooHold is what a session knows of its lock.
type zooHold struct {
	conn  *zk.Conn
	fence int64
	until atomic.Int64 // the time of the history up to which the session may count on the lock
}

// take waits for the lock, for some timeouts at most.
func (h *zooHold) take(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 3*ZooTimeout)
	defer cancel()
	stop := context.AfterFunc(ctx, h.conn.Close) // which ends the calls that wait
	err := h.create(ctx)
	if err == nil {
		err = h.confirm()
	}
	if !stop() {
		return ctx.Err()
	}
	return err
}

func (h *zooHold) create(ctx context.Context) error {
	for ctx.Err() == nil {
		if _, err := h.conn.Create(zooPath, nil, zk.FlagEphemeral, zk.WorldACL(zk.PermAll)); !errors.Is(err, zk.ErrNodeExists) {
			return err
		}
		taken, _, changed, err := h.conn.ExistsW(zooPath)
		if err != nil {
			return err
		}
		if taken {
			select {
			case <-changed:
			case <-ctx.Done():
			}
		}
	}
	return ctx.Err()
}

// confirm asks the port whose the lock is. The time counts from the request, so a pause of this process does no harm.
func (h *zooHold) confirm() error {
	asked := history.Now()
	exists, stat, err := h.conn.Exists(zooPath)
	if err != nil {
		return err
	}
	if !exists || stat.EphemeralOwner != h.conn.SessionID() {
		return zk.ErrSessionExpired
	}
	if h.fence == 0 {
		h.fence = stat.Czxid
	}
	h.until.Store(asked + int64(zooSilence))
	return nil
}

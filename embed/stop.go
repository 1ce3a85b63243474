package embed

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/quorate/quorate/embed/internal/inprocess"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/wait"
)

// supervise waits until the member is stopped or fails, and handles the failure.
func (m *Member) supervise() {
	var listeners, port <-chan error
	if m.etcd != nil {
		listeners, port = m.etcd.Err(), m.port.Failed
	}
	for {
		select {
		case <-m.stopping:
			select {
			case <-m.done:
			case <-m.fatal.fired: // etcd had a fatal error during the stop
				m.die(m.fatal.err)
			}
			return
		case <-m.fatal.fired:
			m.die(m.fatal.err)
			return
		case <-m.srv.StoppingNotify(): // etcd now waits for open calls, which return only once m.ctx is cancelled
			m.handleServerExit()
			return
		case err := <-port:
			m.fail(problem.RefuseCause(ErrFatal, err, "raft-port", "the other members can no longer connect to this one", err.Error(), "restart the process"))
			return
		case err, ok := <-listeners:
			if !ok {
				listeners = nil // etcd is being closed; StoppingNotify follows
				continue
			}
			if err == nil || m.isStopping() { // a listener also reports an error when we close it
				continue
			}
			m.fail(problem.RefuseCause(ErrFatal, err, "member-died", "the member stopped serving", err.Error(), "restart the process"))
			return
		}
	}
}

// handleServerExit handles an etcd server that stopped without a call of Stop. The
// server does that when it learns that it is no longer a member.
func (m *Member) handleServerExit() {
	if m.isStopping() {
		return
	}
	if m.isDead() {
		m.die(m.fatal.err)
		return
	}
	err := problem.Refuse(ErrFatal, "member-died", "the member stopped unexpectedly", "the etcd server exited",
		"restart the process; etcd's log has the reason")
	if m.removed.Load() || m.srv.IsIDRemoved(uint64(m.srv.MemberID())) {
		err = problem.Refuse(ErrRemoved, "member-removed", "this member was removed from the cluster",
			"another node or an operator removed it", "add the member again under a new raft ID, without its data")
	}
	m.fail(err)
}

// fail shuts down a failed member whose server can still be closed cleanly.
func (m *Member) fail(err error) {
	m.finish(err)
	m.closeEtcd()
	m.notifyFatal(err)
	select {
	case <-m.etcdClosed:
	case <-m.fatal.fired: // etcd had a fatal error while closing
		m.markDead(m.fatal.err)
	}
}

// die shuts down a member after fatalHook has parked one of etcd's goroutines.
func (m *Member) die(err error) {
	m.markDead(err)
	m.finish(err)
	// Stop the member's raft messages: a leader whose apply loop is parked would
	// otherwise go on sending heartbeats but serve no request.
	go m.srv.PauseSending()
	m.closeEtcd()
	m.notifyFatal(err)
}

// finish publishes the member's failure: Done is closed, and calls in flight return err.
func (m *Member) finish(err error) {
	m.doneOnce.Do(func() {
		m.err = err
		level := slog.LevelError
		if m.cfg.Governed != nil && errors.Is(err, ErrRemoved) { // only the program removes members, so this is no fault
			level = slog.LevelInfo
		}
		m.log.Log(context.Background(), level, "member exited", "member", m.cfg.Name, "err", err)
		m.cancel(err)
		close(m.done)
	})
}

func (m *Member) notifyFatal(err error) {
	if m.cfg.OnFatal != nil {
		m.onFatalOnce.Do(func() { m.cfg.OnFatal(err) })
	}
}

// reportCrash reports the cause before etcd's panic crashes the process.
func (m *Member) reportCrash(err error) {
	if p, ok := errors.AsType[*problem.Error](err); ok {
		err = &problem.Error{Problem: p.Problem, Err: errors.Join(err, ErrRestartProcess)}
	}
	m.finish(err)
	m.notifyFatal(err)
}

// closeEtcd closes the server, then etcd's listeners, without waiting. In this
// order, closing takes milliseconds. If Etcd.Close came first, it would wait
// seconds for open streams, and for ever on a member that was never ready
// (etcd#9533).
func (m *Member) closeEtcd() {
	m.closeEtcdOnce.Do(func() {
		go func() {
			defer close(m.etcdClosed)
			m.socket.close()
			m.stopServer()
			m.socket.stopServer()
			if m.etcd != nil {
				m.port.Close()
				m.etcd.Close()
			}
		}()
	})
}

// stopServer transfers leadership, unless a handover was tried, and stops the server. It waits at most one
// election timeout for the transfer, after which raft aborts it. In that case the
// chosen successor has probably stopped too, as when all members stop at once. etcd
// itself would wait for two election timeouts plus five seconds. A pending transfer
// ends with the server.
func (m *Member) stopServer() {
	transferred := make(chan struct{})
	go func() {
		defer close(transferred)
		if m.skipTransfer.Load() {
			return
		}
		if err := m.srv.TryTransferLeadershipOnShutdown(); err != nil {
			m.log.Info("leadership was not transferred", "err", err)
		}
	}()
	t := time.NewTimer(m.cfg.Election)
	defer t.Stop()
	select {
	case <-transferred:
	case <-t.C:
	}
	m.srv.HardStop()
	<-transferred
}

// Stop shuts the member down gracefully, and keeps its membership and data. A leader first transfers its leadership,
// while all members delay new writes, so that none is lost. Stop then fails calls in flight with ErrStopped, and
// returns when the shutdown is complete or ctx is done. Further calls wait for the same shutdown.
//
// Stop normally returns nil. If the member had died, Stop returns the same error as Err. If ctx is done first, the
// error wraps its cause. A member that died leaves goroutines behind.
func (m *Member) Stop(ctx context.Context) error {
	m.stopOnce.Do(func() {
		close(m.stopping)
		m.handOverBeforeStop(ctx)
	})
	m.cancel(ErrStopped)
	go m.closeAll()

	var timeout <-chan time.Time
	fatal := m.fatal.fired
	for {
		select {
		case <-m.allClosed:
			return m.Err()
		case <-fatal:
			fatal = nil
			t := time.NewTimer(inprocess.DeadMemberTimeout)
			defer t.Stop()
			timeout = t.C
		case <-timeout:
			return m.Err()
		case <-ctx.Done():
			return fmt.Errorf("stop member %s: %w", m.cfg.Name, context.Cause(ctx))
		}
	}
}

// Abandon is like Stop, but does not transfer leadership: the other members
// must detect the loss, as they do when a process is killed. It is for tests.
func (m *Member) Abandon(ctx context.Context) error {
	m.skipTransfer.Store(true)
	m.abandoned.Store(true)
	return m.Stop(ctx)
}

// closeAll closes the client, the socket and etcd, in that order, and then unlocks
// the directories. It does not return if a goroutine that it waits for is parked.
func (m *Member) closeAll() {
	m.closeOnce.Do(func() {
		m.client.Close()
		m.socket.close()
		m.closeEtcd()
		m.tasks.Wait()
		<-m.etcdClosed
		if !m.isDead() {
			m.locks.unlock()
		}
		m.doneOnce.Do(func() { close(m.done) })
		close(m.allClosed)
	})
}

func (m *Member) isStopping() bool { return wait.Closed(m.stopping) }

// isDead reports whether etcd had a fatal error.
func (m *Member) isDead() bool { return wait.Closed(m.fatal.fired) }

package failover

import (
	"context"
	"encoding/json"
	"fmt"
	"syscall"
	"time"

	"github.com/quorate/quorate/cluster-test/rig"
	"github.com/quorate/quorate/cluster-test/slowsync"
	"github.com/quorate/quorate/cluster-test/writer"
)

// A process is one member, across its restarts.
type process struct {
	config
	rig.Program
	site  *rig.Site
	disk  *slowsync.Disk
	args  []string
	stock *rig.StockMember // the process that the child is a client of; nil if the child has a node
}

func (m *process) start() (err error) {
	if m.stock != nil {
		if err := m.stock.Start(); err != nil {
			return err
		}
	}
	if m.Program, err = m.site.Launch(rig.Launch{Args: m.args, Log: m.Dir + ".log", Disk: m.disk}); err != nil {
		return err
	}
	return m.Send(m.config)
}

// server returns the process that has the etcd member.
func (m *process) server() rig.Program {
	if m.stock != nil {
		return m.stock.Program
	}
	return m.Program
}

// kill kills the child and its stock member.
func (m *process) kill() {
	m.server().Off()
	m.Off()
}

// stop stops the member gracefully, and waits until its process has ended.
func (m *process) stop(ctx context.Context) error {
	if m.stock != nil {
		m.stock.Signal(syscall.SIGTERM)
		m.stock.Wait(ctx) // etcd exits by that signal
		m.Off()
		return ctx.Err()
	}
	if err := m.ask(ctx, stop, nil); err != nil {
		return err
	}
	return m.Wait(ctx)
}

// again starts a member that has ended, and waits until it is ready.
func (m *process) again(ctx context.Context) error {
	if err := m.start(); err != nil {
		return err
	}
	return m.Expect(ctx, "ready")
}

func (m *process) ask(ctx context.Context, what string, answer any) error {
	if err := m.Say(what + "\n"); err != nil {
		return err
	}
	line, err := m.Next(ctx)
	if err != nil {
		return fmt.Errorf("%s was asked for %q: %w", m.Name, what, err)
	}
	if answer == nil {
		return nil
	}
	return json.Unmarshal([]byte(line), answer)
}

// holds waits until the member has the lock, and says since when.
func (m *process) holds(ctx context.Context) (since int64, err error) {
	for ; ; time.Sleep(20 * time.Millisecond) {
		if err := m.ask(ctx, held, &since); err != nil || since > 0 {
			return since, err
		}
	}
}

// first is the time from a given moment until the first later write has ended.
func (m *process) first(ctx context.Context, at time.Time) (time.Duration, error) {
	for ; ; time.Sleep(50 * time.Millisecond) {
		var done writer.Log
		if err := m.ask(ctx, look, &done); err != nil {
			return 0, fmt.Errorf("wait for a write: %w", err)
		}
		if took, ok := done.First(at); ok {
			return took, nil
		}
	}
}

// hears waits until a member that was away writes again.
func (m *process) hears(ctx context.Context) error {
	at := time.Now()
	if err := m.ask(ctx, begin, nil); err != nil {
		return err
	}
	if _, err := m.first(ctx, at); err != nil {
		return err
	}
	return m.ask(ctx, quiet, nil)
}

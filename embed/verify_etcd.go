package embed

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/quorate/quorate/embed/internal/etcdpatch"
	"github.com/quorate/quorate/internal/listen"
	"github.com/quorate/quorate/internal/wait"
)

// VerifyEtcd checks by experiment that the linked etcd behaves as the member's safety requires. It runs three members on
// loopback for about ten seconds, with their data in the empty directory dir. The error names each check that failed.
func VerifyEtcd(ctx context.Context, dir string) error {
	c := &trialCluster{}
	port, release, err := listen.ReservePorts(len(c.members))
	if err != nil {
		return err
	}
	defer release()
	defer c.stop()
	if err := c.start(ctx, dir, port); err != nil {
		return fmt.Errorf("start three members: %w", err)
	}
	if missing := c.members[0].missingFields; len(missing) > 0 {
		return errors.New("private fields are missing: " + strings.Join(missing, "; "))
	}
	var errs []error
	for _, check := range []struct {
		name string
		run  func(context.Context) error
	}{
		{"the error table", c.checkErrors},
		{"the remaining time of leases", c.checkRemaining},
		{"proposals with an old term", c.checkOldTerm},
		{"the log text after a raft snapshot", c.checkSnapshotMessage},
		{"the lease expiry channel", c.checkExpiryChannel},
		{"the redaction of logged requests", c.checkRedaction},
	} {
		if err := check.run(ctx); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", check.name, err))
		}
	}
	return errors.Join(errs...)
}

// A trialCluster runs the experiments of VerifyEtcd.
type trialCluster struct {
	members [3]*Member
	configs [3]Config

	mu         sync.Mutex
	log        strings.Builder
	onSnapshot func() // is called when a member logs etcdpatch.SnapshotRenamed
}

func (c *trialCluster) start(ctx context.Context, dir string, port int) (err error) {
	urls := map[string]string{}
	for i := range c.members {
		urls[fmt.Sprint("m", i)] = fmt.Sprint("http://127.0.0.1:", port+i)
	}
	for i := range c.members {
		name := fmt.Sprint("m", i)
		c.configs[i] = Config{
			Name: name, Dir: filepath.Join(dir, name), PeerURL: urls[name], InitialCluster: urls,
			Tick: 50 * time.Millisecond, Election: time.Second, NoFsync: true, MinFreeBytes: -1, AllowUntestedEtcd: true,
			Logger: slog.New(slog.NewTextHandler(c, &slog.HandlerOptions{Level: slog.LevelDebug})),
			EtcdConfig: func(e *EtcdConfig) {
				e.SnapshotCount, e.SnapshotCatchUpEntries = 10, 5
				e.WarningApplyDuration = time.Nanosecond // so that etcd logs every request
			},
		}
		if c.members[i], err = Start(ctx, c.configs[i]); err != nil {
			return err
		}
	}
	return c.lead(ctx, 0)
}

func (c *trialCluster) stop() {
	for _, m := range c.members {
		if m != nil {
			m.Stop(context.Background())
		}
	}
}

// Write receives one line of a member's log, on the goroutine that logs it.
func (c *trialCluster) Write(line []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.onSnapshot != nil && strings.Contains(string(line), etcdpatch.SnapshotRenamed) {
		c.onSnapshot()
	}
	return c.log.Write(line)
}

// lead makes member i the leader, and waits until it has committed an entry in its term.
func (c *trialCluster) lead(ctx context.Context, i int) error {
	next := c.members[i]
	return pollTrial(ctx, "no leadership transfer", func(ctx context.Context) bool {
		for _, m := range c.members {
			if s := m.Status(); s.Leader == s.ID && m != next {
				m.TransferLeadership(ctx, next.Status().ID) // the next poll shows the outcome
			}
		}
		_, err := next.Client().Put(ctx, "leader", next.cfg.Name)
		return err == nil && next.srv.Leader() == next.srv.MemberID()
	})
}

// pollTrial waits until done returns true. Otherwise its error has the text failure.
func pollTrial(ctx context.Context, failure string, done func(context.Context) bool) error {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	for {
		attempt, cancel := context.WithTimeout(ctx, 3*time.Second)
		ok := done(attempt)
		cancel()
		if ok {
			return nil
		}
		if !wait.Sleep(ctx, 20*time.Millisecond) {
			return fmt.Errorf("%s: %w", failure, context.Cause(ctx))
		}
	}
}

// checkSnapshotMessage checks the message at which syncDatabaseDir runs: it must follow the rename of the database.
func (c *trialCluster) checkSnapshotMessage(ctx context.Context) error {
	if err := errors.Join(c.lead(ctx, 0), c.members[2].Stop(ctx)); err != nil {
		return err
	}
	for range 100 {
		if _, err := c.members[0].Client().Put(ctx, "filler", ""); err != nil {
			return err
		}
	}
	path := c.configs[2].dir().DB()
	old, err := os.Stat(path)
	if err != nil {
		return err
	}
	renamed := make(chan struct{}, 1)
	c.mu.Lock()
	c.onSnapshot = func() {
		if now, err := os.Stat(path); err == nil && !os.SameFile(old, now) {
			wait.Signal(renamed)
		}
	}
	c.mu.Unlock()
	m, err := Start(ctx, c.configs[2])
	if err != nil {
		return err
	}
	c.members[2] = m
	return pollTrial(ctx, fmt.Sprintf("etcd does not log %q after it has replaced the database", etcdpatch.SnapshotRenamed),
		func(context.Context) bool { return len(renamed) > 0 })
}

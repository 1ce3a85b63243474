package formation

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/cluster-test/rig"
	"github.com/quorate/quorate/cluster-test/writer"
	"github.com/quorate/quorate/node"
)

const (
	takeOverRuns = 3 // each waits for ten seconds of silence
	setBackRuns  = 5
	setBackKeys  = 300
	setBackRate  = 1000 // writes a second
)

// Repairs measures a take-over, and a restore in a running cluster, in about a minute.
func Repairs(ctx context.Context, say func(format string, args ...any)) ([]figure.Row, error) {
	s, end, err := newSite(ctx, say)
	if err != nil {
		return nil, err
	}
	defer end()
	rows, err := setBacks(ctx, s)
	if err != nil {
		return nil, err
	}
	var times []time.Duration
	err = s.each(ctx, "take-over", takeOverRuns, func(int) (string, error) {
		took, err := takeOver(ctx, s)
		times = append(times, took)
		return ms(took), err
	})
	if err != nil {
		return rows, err
	}
	return append(rows, figure.AtMost("go on alone after a word, nothing held, until a write", figure.Milliseconds(slices.Max(times)), "ms", 2000, "max")), nil
}

// takeOver kills the voter of two machines, and returns the time from the word to the first write.
func takeOver(ctx context.Context, s *site) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*patience)
	defer cancel()
	addrs, err := s.Loopback(2)
	if err != nil {
		return 0, err
	}
	t, err := s.newTrio(addrs...)
	if err != nil {
		return 0, err
	}
	defer t.end()
	for _, b := range t.nodes {
		b.Config["voters"] = "1"
	}
	if err := errors.Join(t.start(t.nodes...), t.ready(ctx)); err != nil {
		return 0, err
	}
	spare := -1
	for spare < 0 {
		if err := pause(ctx, 100*time.Millisecond); err != nil {
			return 0, fmt.Errorf("wait for a copy: %w", err)
		}
		spare = slices.IndexFunc(t.nodes, func(b *rig.Daemon) bool {
			st, _ := b.Remote().Status(ctx)
			return st.Phase == node.Running && slices.ContainsFunc(st.Members, func(m node.MemberStatus) bool { return m.Self && m.Role == "learner" })
		})
	}
	left := t.nodes[spare]
	if err := errors.Join(left.Ready(ctx), pause(ctx, time.Second)); err != nil {
		return 0, err
	}
	t.nodes[1-spare].Signal(syscall.SIGKILL)
	would, err := left.Remote().TakeOver(ctx)
	for ; err != nil; would, err = left.Remote().TakeOver(ctx) {
		if pause(ctx, 250*time.Millisecond) != nil {
			return 0, err
		}
	}
	began := time.Now()
	if _, err := left.Remote().TakeOver(ctx, node.TakeOverOptions{Lost: would.Lost}); err != nil {
		return 0, err
	}
	c, err := client(left)
	if err != nil {
		return 0, err
	}
	defer c.Close()
	_, err = c.Put(ctx, "k", "v")
	return time.Since(began), err
}

// setBacks restores keys on one member of three, while clients of another one write.
func setBacks(ctx context.Context, s *site) ([]figure.Row, error) {
	t, err := s.formed(ctx)
	if err != nil {
		return nil, err
	}
	defer t.end()
	c, err := client(t.nodes[1])
	if err != nil {
		return nil, err
	}
	defer c.Close()
	at := t.nodes[0].Remote()
	if err := fillKeys(ctx, c, "good"); err != nil {
		return nil, err
	}
	if err := t.ready(ctx); err != nil { // so that the snapshot has all keys
		return nil, err
	}
	saved, err := at.SaveSnapshot(ctx)
	if err != nil {
		return nil, err
	}
	var times []time.Duration
	first, writes := time.Now(), writer.Start(writer.Config{Every: time.Second / setBackRate, Put: func(ctx context.Context, n int) error {
		ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		_, err := c.Put(ctx, fmt.Sprint("busy/", n%20), fmt.Sprint(n))
		return err
	}})
	err = s.each(ctx, "restore beside writes", setBackRuns, func(int) (string, error) {
		if err := errors.Join(fillKeys(ctx, c, "bad"), pause(ctx, time.Second)); err != nil {
			return "", err
		}
		began := time.Now()
		did, err := at.Restore(ctx, saved.Name)
		times = append(times, time.Since(began))
		if err == nil && did.Keys < setBackKeys {
			err = fmt.Errorf("only %d keys were set back", did.Keys)
		}
		return ms(times[len(times)-1]), err
	})
	all := writes.Stop(patience)
	good := len(all.Acked())
	if err != nil {
		return nil, err
	}
	return []figure.Row{
		figure.AtMost(fmt.Sprintf("restore of %d keys beside %d writes a second", setBackKeys, setBackRate), figure.Milliseconds(figure.Quantile(times, 0.5)), "ms", 1000, "p50"),
		figure.Print("the longest of these restores", figure.Milliseconds(slices.Max(times)), "ms"),
		figure.AtMost("writes that failed meanwhile", float64(len(all)-good), "writes", 0, ""),
		figure.Print("writes that succeeded meanwhile", float64(good)/time.Since(first).Seconds(), "/s"),
	}, nil
}

func fillKeys(ctx context.Context, c *clientv3.Client, value string) error {
	for from := 0; from < setBackKeys; from += 100 {
		var ops []clientv3.Op
		for i := from; i < from+100; i++ {
			ops = append(ops, clientv3.OpPut(fmt.Sprint("config/", i), value))
		}
		if _, err := c.Txn(ctx).Then(ops...).Commit(); err != nil {
			return err
		}
	}
	return nil
}

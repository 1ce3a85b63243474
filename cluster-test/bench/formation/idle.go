package formation

import (
	"context"
	"errors"
	"time"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/cluster-test/rig"
)

// idle measures three unused nodes and three unused members of stock etcd during the same 40 seconds.
func idle(ctx context.Context, s *site) ([]figure.Row, error) {
	const settle, window = 10 * time.Second, 40 * time.Second
	stock, err := s.newStock(ctx, 3)
	if err != nil {
		return nil, err
	}
	defer stock.Remove()
	if err := stock.Start(ctx); err != nil {
		return nil, err
	}
	t, err := s.formed(ctx)
	if err != nil {
		return nil, err
	}
	defer t.end()
	leader, followers, err := t.awaitLeader(ctx)
	if err != nil {
		return nil, err
	}
	stockPids, err := leaderFirst(ctx, stock)
	if err != nil {
		return nil, err
	}
	if err := pause(ctx, settle); err != nil {
		return nil, err
	}
	all, err := measureUsage(ctx, window, append([]int{leader.Pid(), followers[0].Pid(), followers[1].Pid()}, stockPids...))
	if err != nil {
		return nil, err
	}
	ours, theirs := all[:3], all[3:]
	follower := func(u []usage) float64 { return (u[1].percent + u[2].percent) / 2 }
	memory := func(u []usage) float64 { return max(u[0].mib, u[1].mib, u[2].mib) }
	return []figure.Row{
		figure.NoSlower("idle leader, processor", ours[0].percent, theirs[0].percent, "% of a core", 1.35, ""),
		figure.NoSlower("idle follower, processor", follower(ours), follower(theirs), "% of a core", 1.35, ""),
		figure.AtMost("idle node of three, resident memory", memory(ours), "MiB", 85, "").Beside(memory(theirs)),
	}, nil
}

// leaderFirst returns the members' process IDs, beginning with the raft leader's.
func leaderFirst(ctx context.Context, stock rig.StockCluster) ([]int, error) {
	for i, m := range stock {
		c, err := rig.DialStock(ctx, m.Socket)
		if err != nil {
			return nil, err
		}
		leads := rig.IsLeader(ctx, c)
		c.Close()
		if leads {
			return []int{m.Pid(), stock[(i+1)%3].Pid(), stock[(i+2)%3].Pid()}, nil
		}
	}
	return nil, errors.New("stock etcd has no leader")
}

// usage is what one process uses.
type usage struct {
	percent float64 // of a core
	mib     float64 // of resident memory
}

func measureUsage(ctx context.Context, window time.Duration, pids []int) ([]usage, error) {
	var before []time.Duration
	for _, pid := range pids {
		used, err := figure.ProcessorTime(pid)
		if err != nil {
			return nil, err
		}
		before = append(before, used)
	}
	if err := pause(ctx, window); err != nil {
		return nil, err
	}
	var all []usage
	for i, pid := range pids {
		used, err := figure.ProcessorTime(pid)
		if err != nil {
			return nil, err
		}
		mib, err := figure.ResidentMiB(pid)
		if err != nil {
			return nil, err
		}
		all = append(all, usage{percent: 100 * (used - before[i]).Seconds() / window.Seconds(), mib: mib})
	}
	return all, nil
}

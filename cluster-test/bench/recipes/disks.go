package recipes

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/cluster-test/slowsync"
)

// Disks measures locks and queues on disks whose syncs take a set time, beside etcd's own recipes and
// NATS on the same disks. The parts are those of [Bench] and [Peers], in a child whose syncs wait.
type Disks struct {
	Bench
	syncs string
}

// Flags adds the flags of this benchmark.
func (d *Disks) Flags(f *flag.FlagSet) {
	d.Bench.Flags(f)
	f.StringVar(&d.syncs, "syncs", "1ms,30ms", "the `times` that a sync takes, with commas")
}

// DiskArg makes this program the child that measures on one disk.
const DiskArg = "disk-child"

// onDisk is what that child reads on stdin.
type onDisk struct {
	Syncs, Turn   time.Duration
	Turns         int
	Only, Profile string
}

// Run measures all parts on each disk, or those that --only names.
func (d *Disks) Run(ctx context.Context, _ func(format string, args ...any)) (rows []figure.Row, err error) {
	for text := range strings.SplitSeq(d.syncs, ",") {
		syncs, err := time.ParseDuration(strings.TrimSpace(text))
		if err != nil || syncs <= 0 {
			return rows, fmt.Errorf("--syncs has %q: write times such as 1ms,30ms", text)
		}
		some, err := measureOn(ctx, onDisk{syncs, d.turn, d.turns, d.only.String(), d.dir})
		rows = append(rows, some...)
		if err != nil {
			return rows, fmt.Errorf("measure with syncs of %v: %w", syncs, err)
		}
	}
	return rows, nil
}

func measureOn(ctx context.Context, in onDisk) (rows []figure.Row, err error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	text, err := json.Marshal(in)
	if err != nil {
		return nil, err
	}
	var out strings.Builder
	cmd := exec.CommandContext(ctx, self, DiskArg)
	cmd.Stdin = strings.NewReader(string(text))
	cmd.Stdout = &out
	cmd.Stderr = os.Stderr
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	var disk slowsync.Disk
	defer disk.Close()
	disk.Set(in.Syncs)
	if err := disk.Start(cmd); err != nil {
		return nil, err
	}
	if err = cmd.Wait(); out.Len() > 0 {
		err = errors.Join(err, json.Unmarshal([]byte(out.String()), &rows))
	}
	return rows, err
}

// OnDisk is that child. It prints its rows as JSON, also those that it has at an error.
func OnDisk(ctx context.Context, stdin io.Reader) error {
	var in onDisk
	if err := json.NewDecoder(stdin).Decode(&in); err != nil {
		return err
	}
	b := Bench{turn: in.Turn, turns: in.Turns, dir: in.Profile, syncs: in.Syncs}
	if err := b.only.Set(in.Only); err != nil {
		return err
	}
	say := func(format string, args ...any) {
		fmt.Fprintf(os.Stderr, "bench: syncs of %v: %s\n", in.Syncs, fmt.Sprintf(format, args...))
	}
	rows, err := b.measureAll(ctx, say, []part{
		{"etcd, lock, 3 contenders", handOver(3, 0, 0)},
		{"NATS, enqueue", besideNATS(func(p *Peers) brokerPart { return p.enqueue(64, atLeader, 0.9) })},
	})
	return errors.Join(err, figure.JSON(os.Stdout, rows))
}

func besideNATS(choose func(*Peers) brokerPart) func(context.Context, *Bench, *cluster) ([]figure.Row, error) {
	return func(ctx context.Context, b *Bench, t *cluster) ([]figure.Row, error) {
		n, err := startBrokers(ctx, t.dir)
		if err != nil {
			return nil, fmt.Errorf("start three NATS servers: %w", err)
		}
		defer n.close()
		p := &Peers{*b}
		p.other = "NATS"
		return choose(p)(ctx, t, n)
	}
}

// onDisk keeps the rates and latencies of a part, and says in their names where they were measured. The
// targets beside etcd's recipes are for a cluster that waits for no disk.
func (b *Bench) onDisk(part string, rows []figure.Row) (kept []figure.Row) {
	other, _, _ := strings.Cut(part, ",")
	for _, r := range rows {
		if r.Baseline == nil || (r.Unit != "/s" && !strings.HasSuffix(r.Name, "p50")) {
			continue
		}
		r.Name = fmt.Sprintf("syncs of %v, beside %s: %s", b.syncs, other, r.Name)
		if other != "NATS" {
			r.Target, r.Met = "", true
		}
		kept = append(kept, r)
	}
	return kept
}

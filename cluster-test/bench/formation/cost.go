package formation

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"regexp"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/quorate/quorate/cluster-test/bench/figure"
)

// Cost measures what a node costs a small box: reads at a boot, writes to the flash, and memory. It takes root.
type Cost struct{ only regexp.Regexp }

// Flags adds its flags.
func (c *Cost) Flags(f *flag.FlagSet) {
	f.TextVar(&c.only, "only", regexp.MustCompile(""), "measure only the parts that match this `regexp`: boot, memory, syncs, puts, day")
}

// Run measures all parts in half an hour, of which the part "day" takes 21 minutes.
func (c *Cost) Run(ctx context.Context, say func(format string, args ...any)) (rows []figure.Row, err error) {
	s, end, err := newSite(ctx, say)
	if err != nil {
		return nil, err
	}
	defer end()
	for _, part := range []struct {
		name string
		run  func(context.Context, *site) ([]figure.Row, error)
	}{{"boot", largeBoot}, {"memory", fullMemory}, {"syncs", lonePut}, {"puts", wearOfPuts}, {"day", wearOfDay}} {
		if !c.only.MatchString(part.name) {
			continue
		}
		say("%s, at a load of %s", part.name, figure.Load())
		got, err := part.run(ctx, s)
		if err != nil {
			return rows, fmt.Errorf("measure %s: %w", part.name, err)
		}
		rows = append(rows, got...)
	}
	return rows, nil
}

func dialEtcd(socket string) (*clientv3.Client, error) {
	return clientv3.New(clientv3.Config{Endpoints: []string{"unix://" + socket}, Logger: zap.NewNop()})
}

// txnsPerMiB is how many transactions of fillLarge take one MiB of a database: a page holds three of their values.
const txnsPerMiB = 256 * 3 / 100.0

// fillLarge writes values of 1 KB in transactions of 100, from one size in MiB to another, or until the database is full.
func fillLarge(ctx context.Context, socket string, from, to float64) error {
	c, err := dialEtcd(socket)
	if err != nil {
		return err
	}
	defer c.Close()
	value := strings.Repeat("v", 1000)
	for n := int(from * txnsPerMiB); n < int(to*txnsPerMiB); n++ {
		var ops []clientv3.Op
		for i := range 100 {
			ops = append(ops, clientv3.OpPut(fmt.Sprintf("fill/%08d/%03d", n, i), value))
		}
		full := false
		err := retry(ctx, func(ctx context.Context) error {
			_, err := c.Txn(ctx).Then(ops...).Commit()
			full = errors.Is(err, rpctypes.ErrNoSpace)
			if full {
				return nil
			}
			return err
		})
		if err != nil || full {
			return err
		}
	}
	return nil
}

// retry calls try until it succeeds, for some minutes at most.
func retry(ctx context.Context, try func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, 4*patience)
	defer cancel()
	for {
		if err := try(ctx); err == nil || pause(ctx, 200*time.Millisecond) != nil {
			return err
		}
	}
}

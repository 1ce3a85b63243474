package node_test

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

const price = "AMOUNT-1000"

// clusterWithPrice returns machines that all have a key with the price.
func clusterWithPrice(t *testing.T, machines int, cfg node.Config) (*nodetest.Machines, context.Context) {
	testenv.Long(t)
	t.Parallel()
	c, ctx := nodetest.Cluster(t, cmp.Or(cfg.Voters, machines), cfg), testContext(t, time.Minute)
	for len(c.Nodes()) < machines {
		c.Add()
	}
	put(t, ctx, c.Node(0))
	if _, err := c.Node(0).Etcd().Put(ctx, "shop/price", price); err != nil {
		t.Fatal(err)
	}
	for _, n := range c.Nodes() {
		eventually(t, "it has the price in a member of its own", n, func() bool {
			s := n.Status()
			return s.Etcd.MemberID != "" && s.ServedBy == "" && priceOn(ctx, n) == price
		})
	}
	return c, ctx
}

func priceOn(ctx context.Context, n *node.Node) string {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if r, err := n.Etcd().Get(ctx, "shop/price"); err == nil && len(r.Kvs) == 1 {
		return string(r.Kvs[0].Value)
	}
	return ""
}

// corruptDatabase stops node i, changes its database, and starts it again.
func corruptDatabase(t *testing.T, c *nodetest.Machines, i int, change func([]byte) []byte) *node.Node {
	c.Stop(i)
	path := filepath.Join(c.Config(i).DataDir, "etcd", "member", "snap", "db")
	db, err := os.ReadFile(path)
	if err == nil {
		err = os.WriteFile(path, change(db), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	return c.Restart(i)
}

func flipPrice(db []byte) []byte { return bytes.ReplaceAll(db, []byte(price), []byte("@"+price[1:])) }

func follower(c *nodetest.Machines) int { return (c.Leader() + 1) % len(c.Nodes()) }

// A member that may not heal makes the cluster refuse writes, until an operator gives its data up.
func TestCorruptMemberWaitsForOperator(t *testing.T) {
	for name, tt := range map[string]struct {
		machines int
		cfg      node.Config
	}{"pair": {2, node.Config{Voters: 1}}, "three that must not heal": {3, node.Config{NoHeal: true}}} {
		t.Run(name, func(t *testing.T) {
			c, ctx := clusterWithPrice(t, tt.machines, tt.cfg)
			l, i := c.Node(c.Leader()), follower(c)
			n := corruptDatabase(t, c, i, flipPrice)
			for _, on := range []*node.Node{l, n} {
				awaitProblemText(t, on, "data-corrupt", "the data of "+c.Config(i).Name+" differs", "on "+c.Config(i).Name+": peer join --give-up-data")
			}
			eventually(t, "writes are refused", l, func() bool {
				_, err := l.Etcd().Put(ctx, "k", "v")
				return errors.Is(err, rpctypes.ErrCorrupt)
			})
			for _, m := range l.Status().Members {
				if m.SafeToStop {
					t.Errorf("%s is called safe to stop", m.Name)
				}
			}
			eventually(t, "the command works", n, func() bool { return n.GiveUpData(ctx) == nil })
			for _, on := range []*node.Node{l, n} {
				eventually(t, "the problem has gone", on, func() bool { return len(on.Status().Problems) == 0 && priceOn(ctx, on) == price })
			}
			put(t, ctx, l)
			eventually(t, "the data that was given up is shown", n, func() bool { return len(n.Status().KeptData) == 1 })
			if _, err := os.Stat(filepath.Join(n.DataDir(), n.Status().KeptData[0].Name, "disputed")); err != nil {
				t.Errorf("it would not stay after another command: %v", err)
			}
		})
	}
}

// Caches must not outlive a corrupt member. They may hold its values, or skip events because its revisions differ, and
// a lock's cache decides who holds it. The recipes also notice a new member themselves, but a cache that a program has
// built on etcd's client needs its watch to end.
func TestCachesReloadAfterCorruptMember(t *testing.T) {
	leave := func(n *node.Node, ctx context.Context) error {
		if err := n.Leave(ctx); err != nil {
			return err
		}
		return n.Join(ctx)
	}
	for name, tt := range map[string]struct {
		machines int
		cfg      node.Config
		victim   func(*nodetest.Machines) int
		repair   func(*node.Node, context.Context) error // nil if the member heals
	}{
		"outvoted":       {3, node.Config{}, follower, nil},
		"gives up data":  {2, node.Config{Voters: 1}, follower, (*node.Node).GiveUpData},
		"a voter leaves": {2, node.Config{Voters: 1}, (*nodetest.Machines).Leader, leave},
	} {
		t.Run(name, func(t *testing.T) {
			c, ctx := clusterWithPrice(t, tt.machines, tt.cfg)
			n := corruptDatabase(t, c, tt.victim(c), flipPrice)
			dialled, err := node.Dial(ctx, n.Socket())
			if err != nil {
				t.Fatal(err)
			}
			defer dialled.Close(ctx)
			watches := map[string]clientv3.WatchChan{}
			for where, etcd := range map[string]*clientv3.Client{"in process": n.Etcd(), "on the socket": dialled.Etcd()} {
				w := etcd.Watch(ctx, "shop/price", clientv3.WithCreatedNotify())
				if r := <-w; r.Created && priceOn(ctx, n) != price { // else the member has already healed
					watches[where] = w
				}
			}
			caches := map[string]*recipes.Keys{"in process": n.Keys("shop/"), "on the socket": dialled.Keys("shop/")}
			for where, keys := range caches {
				eventually(t, "the cache "+where+" is loaded", n, func() bool { _, revision := keys.Get("shop/price"); return revision != 0 })
			}
			if tt.repair != nil {
				eventually(t, "the alarm is raised", n, func() bool { return slices.Contains(n.Status().Etcd.Alarms, "CORRUPT") })
				eventually(t, "the repair works", n, func() bool { return tt.repair(n, ctx) == nil })
			}
			for where, keys := range caches {
				eventually(t, "the cache "+where+" has the price", n, func() bool { v, _ := keys.Get("shop/price"); return string(v) == price })
			}
			eventually(t, "a write works", n, func() bool { _, err := n.Etcd().Put(ctx, "shop/price", price); return err == nil })
			for where, w := range watches {
				if r := <-w; !errors.Is(r.Err(), rpctypes.ErrCompacted) {
					t.Errorf("the watch %s has outlived the corrupt member: %d events, error %v", where, len(r.Events), r.Err())
				}
			}
		})
	}
}

// The voter of a pair does not serve a disk that was rolled back, and the advice loses nothing.
func TestVoterOfPairIsRolledBack(t *testing.T) {
	c, ctx := clusterWithPrice(t, 2, node.Config{Voters: 1})
	voter, learner := c.Leader(), c.Node(follower(c))
	etcd, backup := filepath.Join(c.Config(voter).DataDir, "etcd"), t.TempDir()
	c.Stop(voter)
	copyDir(t, etcd, backup) // without the state file, so that its start counter shows nothing
	n := c.Restart(voter)
	put(t, ctx, n)
	if _, err := n.Etcd().Put(ctx, "shop/price", "new"); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the learner has the new price", learner, func() bool { return priceOn(ctx, learner) == "new" })
	c.Stop(voter)
	copyDir(t, backup, etcd)
	learner = c.Restart(1 - voter)
	n = c.Restart(voter)
	awaitProblemText(t, n, "history-lost", "peer take-over on "+learner.Status().Name)
	awaitProblemText(t, learner, "history-lost-there", "peer take-over")
	if got := priceOn(ctx, n); got != "" {
		t.Fatalf("the voter reads %q", got)
	}
	if _, err := learner.TakeOver(ctx, node.TakeOverOptions{Lost: []string{c.Config(voter).Name}}); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the former voter has the new price", n, func() bool { return priceOn(ctx, n) == "new" })
}

// An empty or missing state file causes no data loss.
func TestStateFileIsLost(t *testing.T) {
	t.Parallel()
	cfg, ctx := node.Config{DataDir: filepath.Join(t.TempDir(), "d")}, testContext(t, time.Minute)
	n := start(t, cfg)
	put(t, ctx, n)
	id := n.Status().ID
	for _, lose := range []func(string) error{os.Remove, func(path string) error { return os.Truncate(path, 0) }} {
		if err := errors.Join(n.Close(), lose(filepath.Join(cfg.DataDir, "state.json"))); err != nil {
			t.Fatal(err)
		}
		n = start(t, cfg)
		if r, err := n.Etcd().Get(ctx, "k"); err != nil || len(r.Kvs) != 1 || n.Status().ID != id {
			t.Fatalf("%v, %v, node %s", r, err, n.Status().ID)
		}
	}
}

package node_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
)

// After a power cut the machines return one by one. Each starts from its disk alone, and reports who is missing.
func TestWholeClusterPowerCut(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := nodetest.Cluster(t, 3)
	ctx := testContext(t, 30*time.Second)
	put(t, ctx, c.Node(1))
	for _, n := range c.Nodes() { // it is on all disks
		if _, err := n.Etcd().Get(ctx, "k"); err != nil {
			t.Fatal(err)
		}
	}
	id := c.Node(2).Status().Etcd.ClusterID
	c.Kill(0, 1, 2)

	c.Isolate(2) // so that it learns nothing from its peers
	n := c.Restart(2)
	r, err := n.Etcd().Get(ctx, "k", clientv3.WithSerializable())
	if err != nil || len(r.Kvs) != 1 || string(r.Kvs[0].Value) != "v" {
		t.Fatalf("read from the disk: %v, %v", r, err)
	}
	awaitProblemText(t, n, "no-quorum", "1 of 3 machines", "n1 ("+c.Config(0).Join[0]+")", "n2 ("+c.Config(0).Join[1]+")")
	short, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
	err = n.Ready(short)
	cancel()
	if !errors.Is(err, node.ErrNoQuorum) || !strings.Contains(err.Error(), "missing: n1 (") || !strings.Contains(err.Error(), "n2 (") {
		t.Errorf("Ready without the others: %v", err)
	}
	c.Heal(2)

	for _, i := range []int{0, 1} {
		n := c.Restart(i)
		if err := n.Ready(ctx); err != nil {
			t.Fatal(err)
		}
		if s := n.Status(); s.Etcd.ClusterID != id || len(s.Members) != 3 {
			t.Errorf("%s came back as %+v", s.Name, s)
		}
	}
	for _, n := range c.Nodes() {
		if r, err := n.Etcd().Get(ctx, "k"); err != nil || len(r.Kvs) != 1 {
			t.Errorf("%s lost what was acknowledged: %v, %v", n.Status().Name, r, err)
		}
		eventually(t, "no problem is left", n, func() bool { return len(n.Status().Problems) == 0 })
	}
}

// Wiped machines are new nodes. Two of three never form a separate cluster; they report what they are waiting for.
func TestWipedDisks(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := nodetest.Cluster(t, 3)
	id := c.Node(0).Status().Etcd.ClusterID
	eventually(t, "it has persisted its membership", c.Node(0), func() bool { // before, losing the other disks is a new installation
		return c.Node(0).Status().Phase == node.Running
	})
	c.Kill(1, 2)
	for _, i := range []int{1, 2} {
		if err := os.RemoveAll(c.Config(i).DataDir); err != nil {
			t.Fatal(err)
		}
		c.Restart(i)
	}
	for _, i := range []int{1, 2} {
		awaitProblemText(t, c.Node(i), "leader-missing", "cannot admit nodes")
		if s := c.Node(i).Status(); s.Phase != node.Waiting || s.Etcd.MemberID != "" {
			t.Errorf("%s: %+v", s.Name, s)
		}
	}
	awaitProblemText(t, c.Node(0), "no-quorum", "1 of 3 machines")
	if s := c.Node(0).Status(); s.Etcd.ClusterID != id || s.Quorum {
		t.Errorf("what is left of the cluster: %+v", s)
	}
}

// Two processes with clones of one disk both stop their member, since neither can be identified as the original. The
// other nodes continue, and the node recovers once an operator has chosen the more advanced disk.
func TestCopiedDisk(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	here, c := twoNodesAndProcess(t)
	ctx := testContext(t, 30*time.Second)
	first, stop := startProcess(t, c)
	if err := first.WaitReady(ctx, true); err != nil {
		t.Fatal(err)
	}
	if err := stop(); err != nil {
		t.Fatal(err)
	}
	twin := otherNodeConfig(t, node.Config{}, "twin")
	copyDir(t, c.DataDir, twin.DataDir)
	c2 := c
	c2.Name = twin.Name
	c2.DataDir = twin.DataDir
	c2.BasePort = twin.BasePort
	copied, stopCopy := startProcess(t, c2) // first, or it would find the original and not start
	awaitRemoteStatus(t, "the copy has started", copied, func(s node.Status) bool { return s.Phase != node.Starting })
	original, stopOriginal := startProcess(t, c)
	shown := func(r node.Remote) (end string) {
		awaitRemoteStatus(t, "it is blocked, and shows its last WAL entry", r, func(s node.Status) bool {
			if !blockedBy("id-twice", "disk-copied", "disk-old")(s) {
				return false
			}
			for _, p := range s.Problems {
				end = logEnd.FindString(p.Do)
				if end != "" {
					return true
				}
			}
			return false
		})
		return end
	}
	one, two := shown(original), shown(copied)
	put(t, ctx, here[0])
	if err := stopCopy(); err != nil {
		t.Error(err)
	}
	if err := stopOriginal(); err != nil {
		t.Error(err)
	}
	// Follow the problem's advice. The other disk's WAL might lack acknowledged entries, which would crash the member.
	if walIsAhead(t, two, one) {
		copyDir(t, c2.DataDir, c.DataDir)
	}
	original, _ = startProcess(t, c)
	awaitRemoteStatus(t, "the node is back", original, func(s node.Status) bool { return s.Phase == node.Running && s.Quorum })
}

// logEnd matches the last WAL entry in a problem's text.
var logEnd = regexp.MustCompile(`entry \d+ of term \d+`)

// walIsAhead reports whether the last entry a is later than b.
func walIsAhead(t *testing.T, a, b string) bool {
	t.Helper()
	var entry, term [2]int
	for i, s := range []string{a, b} {
		if _, err := fmt.Sscanf(s, "entry %d of term %d", &entry[i], &term[i]); err != nil {
			t.Fatal(err)
		}
	}
	return term[0] > term[1] || (term[0] == term[1] && entry[0] > entry[1])
}

// reportsDeadMember reports whether s shows a dead member, with cause and advice.
func reportsDeadMember(s node.Status) bool {
	return s.Phase == node.Stopped && slices.ContainsFunc(s.Problems, func(p node.Problem) bool {
		return p.Code == "member-dead" && p.Why != "" && p.Do != ""
	})
}

// isRaftLogLoss reports whether a member died because its WAL lacks acknowledged entries, which can happen at any time.
func isRaftLogLoss(err error) bool {
	return err != nil && strings.Contains(err.Error(), "Was the raft log corrupted, truncated, or lost?")
}

// A rolled-back disk is detected, and its member stopped. The node keeps running to report that, even if raft has
// killed the member first.
func TestRolledBackDisk(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	here, c := twoNodesAndProcess(t)
	ctx := testContext(t, 30*time.Second)
	snapshot := c.DataDir + ".snapshot"
	for range 3 { // the snapshot is of two starts ago
		r, stop := startProcess(t, c)
		if err := r.WaitReady(ctx, true); err != nil {
			t.Fatal(err)
		}
		if err := stop(); err != nil {
			t.Fatal(err)
		}
		if _, err := os.Stat(snapshot); err != nil {
			copyDir(t, c.DataDir, snapshot)
		}
	}
	copyDir(t, snapshot, c.DataDir)
	r, stop := startProcess(t, c)
	// If the peers missed its last start, its start counter matches their record, and it looks like a running clone.
	blocked := blockedBy("disk-old", "id-twice", "disk-copied")
	awaitRemoteStatus(t, "it is blocked", r, func(s node.Status) bool { return blocked(s) || reportsDeadMember(s) })
	put(t, ctx, here[0])
	if err := stop(); err != nil && !isRaftLogLoss(err) {
		t.Error(err)
	}
}

// Two clusters with the same secret and name report each other, and do not merge.
func TestForeignClusters(t *testing.T) {
	t.Parallel()
	cfgs := clusterConfigs(t, 2)
	ctx := testContext(t, 30*time.Second)
	var ids []string
	for i := range cfgs {
		cfgs[i].Join, cfgs[i].Voters = joinOf(cfgs[i]), 1
		n := start(t, cfgs[i])
		if err := n.Ready(ctx); err != nil {
			t.Fatal(err)
		}
		ids = append(ids, n.Status().Etcd.ClusterID)
		if err := n.Close(); err != nil {
			t.Fatal(err)
		}
	}
	cfgs[1].Join = joinOf(cfgs...)
	a, b := start(t, cfgs[0]), start(t, cfgs[1])
	for i, n := range []*node.Node{a, b} {
		awaitProblemText(t, n, "foreign-cluster", "clusters never merge", "decide which one stays")
		if s := n.Status(); s.Phase != node.Running || s.Etcd.ClusterID != ids[i] {
			t.Errorf("%s: %+v", s.Name, s)
		}
		if err := n.Ready(ctx); err != nil {
			t.Errorf("%s: %v", n.Status().Name, err)
		}
	}

	// Follow the problem's advice.
	if err := b.GiveUpData(ctx); err != nil {
		t.Fatal(err)
	}
	eventually(t, "it is a learner in the other cluster", b, func() bool {
		s := b.Status()
		return s.Etcd.ClusterID == ids[0] && roles(b)["n2"] == "learner"
	})
	if kept, _ := filepath.Glob(filepath.Join(cfgs[1].DataDir, "kept-*")); len(kept) != 1 {
		t.Errorf("retained directories: %q", kept)
	}
}

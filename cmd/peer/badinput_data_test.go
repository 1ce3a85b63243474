//go:build unix

package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/node"
)

// dataRows returns the cases with an invalid data directory.
func dataRows() []badRow {
	return []badRow{
		{name: "copied data directory", nodes: 2, exit: 4, setup: func(s *scenario) {
			formAndStop(s)
			b := s.nodes[1]
			secret, err := os.ReadFile(b.conf["secret_file"])
			s.ok(err)
			c := s.add("c", string(secret))
			c.conf["join"] = b.conf["join"]
			s.copyData(b.data(), c.data())
			c.start() // first, or it would find the original and not start
			b.start() // before a, or the copy could write with a, and the original would be outdated
			b.awaitBlocked()
			c.awaitBlocked()
		}, code: "id-twice", what: "a duplicate of this node is running at 127.0.0.1:",
			why: "data directory is a copy", do: "keep the data directory whose WAL ends last",
			also: func(s *scenario) {
				for _, b := range s.nodes[1:] {
					b.awaitBlocked()
				}
			},
			fix: func(s *scenario) { s.nodes = s.nodes[:2] }},
		{name: "rolled-back data directory", nodes: 2, exit: 4, setup: func(s *scenario) {
			s.formCluster()
			a, b := s.nodes[0], s.nodes[1]
			b.await("a member on its disk", func() bool { // a disk from before that gets other advice
				text, _ := os.ReadFile(filepath.Join(b.data(), "state.json"))
				return strings.Contains(string(text), `"member": true`)
			})
			s.stop()
			old := filepath.Join(b.dir, "old")
			s.copyData(b.data(), old)
			b.start()
			b.stop()
			s.formCluster()
			a.awaitStartRecorded(b)
			b.stop()
			s.copyData(old, b.data())
		}, code: "disk-old", what: "this node's disk was rolled back or cloned",
			why:  "a (127.0.0.1) saw this node's start counter at … , but the disk has … a snapshot or backup was restored",
			do:   "peer take-over on a",
			also: func(s *scenario) { s.nodes[1].awaitBlocked() }},
		{name: "one data directory twice", nodes: 2, exit: 78, setup: func(s *scenario) {
			a, b := s.nodes[0], s.nodes[1]
			a.start()
			b.conf["data_dir"] = a.data()
		}, what: "the data directory {a.data_dir} is in use", why: "holds its lock", do: "stop that process"},
		{name: "data directory of another cluster", exit: 78, setup: inSequence(formAndStop, set("cluster", "acne")),
			what: "{a.data_dir} belongs to cluster acme", why: "configured for cluster acne",
			do: `set "cluster" to acme; to join as a new node: peer reset --data-dir`, fix: set("cluster", "acme")},
		{name: "data directory of another secret", like: "another secret", nodes: 2, exit: 4, setup: inSequence(formAndStop, func(s *scenario) {
			s.nodes[1].write("secret", node.NewSecret(), 0o600)
		}), code: "seed-other-secret", what: "{a} has a different cluster secret", why: "not from our secret", do: "compare the secret files", fix: sameSecret},
		{name: "data directory of a single node", exit: 78, setup: func(s *scenario) {
			b := s.nodes[0]
			conf := b.conf
			b.conf = map[string]string{"data_dir": conf["data_dir"], "socket": conf["socket"]}
			formAndStop(s)
			b.conf = conf
		}, what: "{a.data_dir} belongs to a single node", why: "join is set", do: "remove cluster, join and secret_file"},
		{name: "single node on a cluster's data directory", exit: 78, setup: inSequence(formAndStop, func(s *scenario) {
			b := s.nodes[0]
			b.conf = map[string]string{"data_dir": b.conf["data_dir"], "socket": b.conf["socket"]}
		}), what: "{a.data_dir} belongs to a node of cluster acme", why: "without join", do: "set cluster, join and secret_file"},
		{name: "data directory open to others", exit: 78, setup: inSequence(formAndStop, func(s *scenario) { s.ok(os.Chmod(s.nodes[0].data(), 0o755)) }),
			what: "the data directory {a.data_dir} is accessible to other users", why: "0755", do: "chmod 0700 {a.data_dir}",
			fix: func(s *scenario) { s.ok(os.Chmod(s.nodes[0].data(), 0o700)) }},
		{name: "damaged state file", exit: 78, setup: inSequence(formAndStop, corruptState),
			what: "the state file {a.data_dir}/state.json cannot be used", why: "corrupt", do: "the node rejoins as a new member and gets a fresh replica",
			fix: func(s *scenario) {
				path := filepath.Join(s.nodes[0].data(), "state.json")
				s.ok(os.Rename(path+".was", path))
			}},
		{name: "no space", exit: 1, setup: inSequence(formAndStop, noSpace),
			what: "cannot write the certificates in {a.data_dir}/tls", why: "{cause}", do: "{room}", fix: func(s *scenario) { s.nodes[0].wrapCommand = nil }},
	}
}

// awaitBlocked waits until the node reports the phase "blocked".
func (tn *testNode) awaitBlocked() {
	tn.s.Helper()
	tn.await("blocked", func() bool {
		st, err := tn.fetchStatus()
		return err == nil && st.Phase == "blocked"
	})
}

// awaitStartRecorded waits until the node has recorded how often other has started.
func (tn *testNode) awaitStartRecorded(other *testNode) {
	tn.s.Helper()
	want := other.state()
	tn.await("aware of the other's start", func() bool {
		return slices.ContainsFunc(tn.state().Peers, func(p peerState) bool { return p.ID == want.ID && p.Starts >= want.Starts })
	})
}

func (tn *testNode) await(what string, cond func() bool) {
	tn.s.Helper()
	for deadline := time.Now().Add(rowTimeout); time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) {
		if cond() {
			return
		}
	}
	tn.s.Fatalf("%s is not %s after %v: %s\n%s", tn.name, what, rowTimeout, tn.problems(), tn.log)
}

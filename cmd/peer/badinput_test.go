//go:build unix

package main

import (
	"bytes"
	"errors"
	"hash/maphash"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
)

// badRow is one operator mistake. Either peer run rejects it and exits with exit, or peer run stays up, status reports
// the problem code, and wait-ready --quorum exits with exit. The fields what, why and do are patterns that the message
// must contain: {a} is node a's address, and {a.x} its configuration key x.
type badRow struct {
	name          string
	nodes         int             // 0 means 1; the last node is checked
	setup         func(*scenario) // runs before the last node starts
	exit          int
	code          string // problem code; "" if the start is rejected
	what, why, do string
	also          func(*scenario) // what else must hold while it waits
	fix           func(*scenario) // the operator's fix, after which all nodes must form one cluster
	like          string          // a row that covers the same rule; a quick run has only that one
}

// required lists the bad inputs that the product promises to diagnose. Each must have a row.
var required = []string{
	"another secret", "mistyped secret", "typed password", "secret open to others", "another cluster name",
	"voters differ", "even voters", "too many voters", "join lists differ",
	"join address unreachable", "join by URL", "stranger at a join address", "foreign TLS server at a join address", "virtual address",
	"loopback beside another address", "loopback advertised to others", "link-local join address", "one join address twice", "this machine twice",
	"one data directory twice", "data directory of another cluster", "data directory of another secret",
	"data directory of a single node", "single node on a cluster's data directory",
	"copied data directory", "rolled-back data directory", "data directory open to others", "damaged state file",
	"gossip port in use", "gossip UDP port in use", "cluster RPC port in use", "raft port in use",
	"foreign certificate of one's own", "other authority than the others", "expired certificate of one's own", "open key of one's own",
	"unknown key", "value of the wrong type", "unknown variable", "unknown flag", "no configuration", "no space", "clock in 1970",
}

func TestBadInput(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	rows := badRows()
	for _, name := range required {
		if !slices.ContainsFunc(rows, func(r badRow) bool { return r.name == name }) {
			t.Errorf("no row for: %s", name)
		}
	}
	sem, fixable := make(chan struct{}, 4), 0
	for _, row := range rows {
		if !slices.Contains(required, row.name) {
			t.Errorf("%s is not a required row", row.name)
		}
		if !testenv.All() {
			if row.like != "" {
				continue
			}
			if row.fix != nil {
				fixable++
				if fixable%5 != 1 {
					row.fix = nil
				}
			}
		}
		t.Run(strings.ReplaceAll(row.name, " ", "-"), func(t *testing.T) {
			t.Parallel()
			sem <- struct{}{}
			defer func() { <-sem }()
			start := time.Now()
			s := newScenario(t, max(row.nodes, 1))
			row.setup(s)
			if row.code == "" {
				row.checkRejected(s)
			} else {
				row.checkWaits(s)
			}
			t.Logf("took %v", time.Since(start).Round(time.Millisecond))
		})
	}
}

// checkRejected runs the last node, which must exit, print what, why and do, and leave its disk unchanged.
func (r badRow) checkRejected(s *scenario) {
	b := s.nodes[len(s.nodes)-1]
	before := b.readDiskState()
	c := b.runCommand()
	if b.wrapCommand != nil {
		c = b.wrapCommand(c)
	}
	var errs bytes.Buffer
	c.Stderr = &errs
	s.ok(c.Start())
	done := make(chan error, 1)
	go func() { done <- c.Wait() }()
	select {
	case err := <-done:
		var exit *exec.ExitError
		if err != nil && !errors.As(err, &exit) {
			s.Fatal(err)
		}
	case <-time.After(rowTimeout):
		c.Process.Kill()
		s.Fatalf("still running:\n%s", &errs)
	}
	if code := c.ProcessState.ExitCode(); code != r.exit {
		s.Errorf("it exited with %d, want %d", code, r.exit)
	}
	var parts [3]string // what, why, do
	field := 0
	for line := range strings.Lines(errs.String()) {
		text, ok := strings.CutPrefix(strings.TrimSpace(line), "peer: ")
		if !ok {
			continue // a log line
		}
		for i, word := range []string{"", "why: ", "do: "} {
			if rest, ok := strings.CutPrefix(text, word); i > 0 && ok {
				field, text = i, rest
			}
		}
		parts[field] += text + "\n"
	}
	if r.exit != 2 { // which shows how the command is used instead
		s.wantMatch("why", parts[1], r.why)
		s.wantMatch("do", parts[2], r.do)
	}
	s.wantMatch("what", parts[0], r.what)
	b.checkDiskUnchanged(before)
	if s.Failed() {
		s.Logf("output:\n%s", &errs)
	}
	if r.fix != nil {
		r.checkFixed(s)
	}
}

// checkWaits starts the last node, which must stay up and report its problem.
func (r badRow) checkWaits(s *scenario) {
	b := s.nodes[len(s.nodes)-1]
	before := b.readDiskState()
	for _, x := range s.nodes {
		if x.daemon == nil {
			x.start()
		}
	}
	p := b.awaitProblem(r.code, func(p node.Problem) bool {
		return len(s.missingParts(p.What, r.what)) == 0 && len(s.missingParts(p.Why, r.why)) == 0 && len(s.missingParts(p.Do, r.do)) == 0
	})
	s.wantMatch("what", p.What, r.what)
	s.wantMatch("why", p.Why, r.why)
	s.wantMatch("do", p.Do, r.do)
	code, timeout := -1, 400*time.Millisecond
	if r.exit == 0 {
		timeout = rowTimeout
	}
	for ; code != r.exit && timeout <= rowTimeout; timeout *= 3 { // a busy node may take longer to answer at all
		code = b.waitReady(timeout)
	}
	if code != r.exit {
		s.Errorf("wait-ready --quorum exited with %d, want %d: %s", code, r.exit, b.problems())
	}
	if r.also != nil {
		r.also(s)
	}
	select {
	case <-b.exited:
		s.Errorf("the daemon exited:\n%s", b.log)
	default:
	}
	if s.Failed() {
		s.Logf("output:\n%s", b.log)
	}
	ids := map[*testNode]string{}
	for _, x := range s.nodes {
		ids[x] = x.state().ID
	}
	if before.id != "" && ids[b] != before.id {
		s.Errorf("its identity was %q and is %q", before.id, ids[b])
	}
	s.stop()
	if r.fix == nil {
		return
	}
	r.checkFixed(s)
	for _, x := range s.nodes {
		if id := x.state().ID; id != ids[x] {
			s.Errorf("%s was %s and is %s", x.name, ids[x], id)
		}
	}
}

// checkFixed follows the advice, after which the node must run.
func (r badRow) checkFixed(s *scenario) {
	s.Helper()
	r.fix(s)
	s.formCluster()
	s.stop()
}

// wantMatch fails unless text has the pattern's words.
func (s *scenario) wantMatch(which, text, pattern string) {
	s.Helper()
	for _, part := range s.missingParts(text, pattern) {
		s.Errorf("%s is %q, without %q", which, text, part)
	}
}

// missingParts returns the parts of the pattern that text lacks.
func (s *scenario) missingParts(text, pattern string) (missing []string) {
	for k, v := range s.vars {
		pattern = strings.ReplaceAll(pattern, "{"+k+"}", v)
	}
	for _, b := range s.nodes {
		pattern = strings.ReplaceAll(pattern, "{"+b.name+"}", b.addr())
		for k, v := range b.conf {
			pattern = strings.ReplaceAll(pattern, "{"+b.name+"."+k+"}", v)
		}
	}
	if pattern == "" || strings.TrimSpace(text) == "" {
		return []string{"a word of " + pattern}
	}
	for part := range strings.SplitSeq(pattern, " … ") {
		if !strings.Contains(text, part) {
			missing = append(missing, part)
		}
	}
	return missing
}

// diskState is the part of a data directory that must be preserved.
type diskState struct {
	id    string
	files map[string]uint64 // hashes of the state file and the member's files, by path
}

var (
	seed   = maphash.MakeSeed()
	zeroes [1 << 20]byte
)

// hashFile hashes a file up to its first MB of zeroes, which skips the unwritten tail of a 64 MB WAL segment.
func hashFile(path string) (uint64, error) {
	f, err := os.Open(path)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	var sum maphash.Hash
	sum.SetSeed(seed)
	for block := make([]byte, len(zeroes)); ; {
		n, err := io.ReadFull(f, block)
		sum.Write(block[:n])
		switch {
		case err == io.EOF || err == io.ErrUnexpectedEOF:
			return sum.Sum64(), nil
		case err != nil || bytes.Equal(block, zeroes[:]):
			return sum.Sum64(), err
		}
	}
}

func (tn *testNode) readDiskState() diskState {
	tn.s.Helper()
	d := diskState{files: map[string]uint64{}}
	if info, err := os.Stat(tn.data()); tn.data() == "" || err != nil || !info.IsDir() {
		return d
	}
	for _, root := range []string{"state.json", "etcd"} {
		tn.s.ok(filepath.WalkDir(filepath.Join(tn.data(), root), func(path string, e fs.DirEntry, err error) error {
			if errors.Is(err, fs.ErrNotExist) {
				return nil
			}
			if err != nil || e.IsDir() {
				return err
			}
			d.files[path], err = hashFile(path)
			return err
		}))
	}
	if !tn.corrupt {
		d.id = tn.state().ID
	}
	return d
}

// checkDiskUnchanged fails if a file was lost or changed. A state file may have been created where there was none.
func (tn *testNode) checkDiskUnchanged(before diskState) {
	tn.s.Helper()
	now := tn.readDiskState()
	for path, sum := range before.files {
		if got, ok := now.files[path]; !ok || got != sum {
			tn.s.Errorf("%s was changed by a start that was refused", path)
		}
	}
	for path := range now.files {
		if _, ok := before.files[path]; !ok && (filepath.Base(path) != "state.json" || len(before.files) > 0) {
			tn.s.Errorf("%s was made by a start that was refused", path)
		}
	}
}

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

// badRow is one way in which people get it wrong. It is either refused, then
// peer run says so and ends with exit; or waited for, then peer run stays up,
// status has the problem code, and wait-ready --quorum ends with exit. In both
// cases the three texts are patterns that what, why and do must contain, with
// {a} for node a's address and {a.x} for its configuration.
type badRow struct {
	name          string
	boxes         int             // 0 is 1; the last is the one that is looked at
	spoil         func(*scenario) // brings the scene to where the last box is to be started
	exit          int
	code          string // of the problem; "" is a refusal
	what, why, do string
	also          func(*scenario) // what else must hold while it waits
	fix           func(*scenario) // what a person does then; all boxes must form one cluster after it
	like          string          // the row that is told by the same rule; a quick run has only that one
}

// required is what must have a row: the bad inputs that the product's promise
// names.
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
	atOnce, mended := make(chan struct{}, 4), 0
	for _, row := range rows {
		if !slices.Contains(required, row.name) {
			t.Errorf("%s is not a required row", row.name)
		}
		if !testenv.All() {
			if row.like != "" {
				continue
			}
			if row.fix != nil {
				mended++
				if mended%5 != 1 {
					row.fix = nil
				}
			}
		}
		t.Run(strings.ReplaceAll(row.name, " ", "-"), func(t *testing.T) {
			t.Parallel()
			atOnce <- struct{}{}
			defer func() { <-atOnce }()
			began := time.Now()
			s := newScenario(t, max(row.boxes, 1))
			row.spoil(s)
			if row.code == "" {
				row.checkRejected(s)
			} else {
				row.checkWaits(s)
			}
			t.Logf("took %v", time.Since(began).Round(time.Millisecond))
		})
	}
}

// checkRejected runs the last node, which must end by itself, say what, why and do,
// and leave what is on its disk.
func (r badRow) checkRejected(s *scenario) {
	b := s.nodes[len(s.nodes)-1]
	before := b.kept()
	c := b.runCommand()
	if b.before != nil {
		c = b.before(c)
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
		s.Fatalf("it runs on:\n%s", &errs)
	}
	if code := c.ProcessState.ExitCode(); code != r.exit {
		s.Errorf("it ended with %d, want %d", code, r.exit)
	}
	var told [3]string // what, why, do
	field := 0
	for line := range strings.Lines(errs.String()) {
		text, ok := strings.CutPrefix(strings.TrimSpace(line), "peer: ")
		if !ok {
			continue // of the log
		}
		for i, word := range []string{"", "why: ", "do: "} {
			if rest, ok := strings.CutPrefix(text, word); i > 0 && ok {
				field, text = i, rest
			}
		}
		told[field] += text + "\n"
	}
	if r.exit != 2 { // which shows how the command is used instead
		s.wantMatch("why", told[1], r.why)
		s.wantMatch("do", told[2], r.do)
	}
	s.wantMatch("what", told[0], r.what)
	b.same(before)
	if s.Failed() {
		s.Logf("it said:\n%s", &errs)
	}
	if r.fix != nil {
		r.checkFixed(s)
	}
}

// checkWaits starts the last node, which must stay up and tell its problem.
func (r badRow) checkWaits(s *scenario) {
	b := s.nodes[len(s.nodes)-1]
	before := b.kept()
	for _, x := range s.nodes {
		if x.daemon == nil {
			x.start()
		}
	}
	p := b.awaitProblem(r.code, func(p node.Problem) bool {
		return len(s.unsaid(p.What, r.what)) == 0 && len(s.unsaid(p.Why, r.why)) == 0 && len(s.unsaid(p.Do, r.do)) == 0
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
		s.Errorf("wait-ready --quorum ended with %d, want %d: %s", code, r.exit, b.problems())
	}
	if r.also != nil {
		r.also(s)
	}
	select {
	case <-b.ended:
		s.Errorf("it ended:\n%s", b.log)
	default:
	}
	if s.Failed() {
		s.Logf("it said:\n%s", b.log)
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
	for _, part := range s.unsaid(text, pattern) {
		s.Errorf("%s is %q, without %q", which, text, part)
	}
}

// unsaid are the pattern's words that text does not have.
func (s *scenario) unsaid(text, pattern string) (missing []string) {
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

// disk is what may not get lost of a data directory.
type disk struct {
	id    string
	files map[string]uint64 // by path, what is in them: the state file, and all of the member's
}

var (
	seed   = maphash.MakeSeed()
	zeroes [1 << 20]byte
)

// content stands for what is in a file, up to its first MB of zeroes. A log has 64 MB, and what
// nobody has written yet is at its end.
func content(path string) (uint64, error) {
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

func (tn *testNode) kept() disk {
	tn.s.Helper()
	d := disk{files: map[string]uint64{}}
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
			d.files[path], err = content(path)
			return err
		}))
	}
	if !tn.damaged {
		d.id = tn.state().ID
	}
	return d
}

// same fails if anything was lost or changed since; a new state file may have
// been written where there was none.
func (tn *testNode) same(before disk) {
	tn.s.Helper()
	now := tn.kept()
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

package command

import (
	"bytes"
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

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
)

// TestOperations runs the commands of upgrading.md, operations.md and recovery.md in order, with nodetest in place of
// systemd. The sections about a formerly standalone machine use a separate cluster.
func TestOperations(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	sectionsOf := func(name string) []string {
		page, err := os.ReadFile(filepath.Join(docs, name))
		if err != nil {
			t.Fatal(err)
		}
		return regexp.MustCompile(`\n###? `).Split(string(page), -1)[1:]
	}
	sections := slices.Concat(sectionsOf("upgrading.md")[:1], sectionsOf("operations.md"))
	find := func(title string) int {
		return slices.IndexFunc(sections, func(s string) bool { return strings.HasPrefix(s, title) })
	}
	// The take-over and the restores follow the two-node section. Rebuilding a member needs the larger cluster.
	recovery := sectionsOf("recovery.md")
	pause, rebuild := find("Pause voter replacement"), len(recovery)-1
	sections = slices.Concat(sections[:pause], recovery[:rebuild], sections[pause:pause+1], recovery[rebuild:], sections[pause+1:])
	// The restores in a running cluster come last, where it has three voters.
	for _, title := range []string{"Restore a running cluster", "Repair a setting", "Bring back a deleted row"} {
		i := find(title)
		sections = slices.Concat(sections[:i], sections[i+1:], sections[i:i+1])
	}
	from, to := find("Grow a single node"), find("Pause voter replacement")
	if from < 0 || to < from {
		t.Fatalf("the sections from %d to %d are about a machine that was alone", from, to)
	}
	t.Run("of several", func(t *testing.T) {
		t.Parallel()
		h := &hosts{T: t, c: nodetest.Cluster(t, 3), count: 3}
		h.runSections(slices.Concat(sections[:from], sections[to:]))
	})
	t.Run("of one", func(t *testing.T) {
		t.Parallel()
		formerSingleNode(t).runSections(sections[from:to])
	})
}

// runSections executes the commands of the sections.
func (h *hosts) runSections(sections []string) {
	// The precondition of each section, and the membership that must result.
	before := map[string]func(){
		"Replace a machine":      func() { h.c.Wipe(1) },
		"Remove a failed member": func() { h.c.Kill(2) },
		"Change IP addresses":    func() { h.c.Readdress(0, 1, 2, 3) },
		"Two-node clusters": func() {
			for i := range 2 {
				h.c.Configure(i, func(c *node.Config) { c.Voters = 1 })
			}
		},
		"Permanent quorum loss":     h.loseTheVoter,
		"All machines are lost":     h.loseAll,
		"Restore a stopped cluster": func() { h.snapshotThenWrite(0) },
		"Restore a running cluster": func() { h.snapshotThenWrite(1) },
		"Repair a setting": func() {
			h.run("peer setting set tax 19\npeer kv put licence 1234\npeer kv put routes/default 10.0.0.1")
			h.saved = strings.TrimSpace(h.peer([]string{"peer", "snapshot", "save"}))
		},
		"Bring back a deleted row": func() {
			h.run("peer kv put users/7 ann\npeer kv put emails/ann@example.com 7")
			h.saved = strings.TrimSpace(h.peer([]string{"peer", "snapshot", "save"}))
			h.run("peer kv del users/7\npeer kv del emails/ann@example.com")
		},
	}
	after := map[string]string{
		"List members":              "n1 voter, n2 voter, n3 voter",
		"Upgrade":                   "n1 voter, n2 voter, n3 voter",
		"Replace a machine":         "n1 voter, n2 voter, n3 voter",
		"Add a machine":             "n1 voter, n2 voter, n3 voter, n4 learner",
		"Remove a failed member":    "n1 voter, n2 voter, n3 learner, n4 voter",
		"Decommission":              "n2 voter, n3 voter, n4 voter",
		"Grow a single node":        "n1 voter, n2 voter, n3 voter",
		"Two-node clusters":         "n1 voter, n2 learner|n1 learner, n2 voter",
		"Permanent quorum loss":     "n1 learner, n2 voter",
		"All machines are":          "n1 voter, n2 learner",
		"Restore a stopped cluster": "n1 voter, n2 learner",
		"Rebuild a corrupt":         "n2 voter, n3 voter, n4 voter",
		"Change IP addresses":       "n2 voter, n3 voter, n4 voter",
	}
	for _, s := range sections {
		title, _, _ := strings.Cut(s, "\n")
		for prefix, do := range before {
			if strings.HasPrefix(title, prefix) {
				do()
			}
		}
		blocks := shBlock.FindAllStringSubmatch(s, -1)
		// These sections have no commands for hosts.
		exempt := []string{"Restore a snapshot", "Restore a single node", "After a take-over", "Use the cluster from"}
		if len(blocks) == 0 && !slices.ContainsFunc(exempt, func(p string) bool { return strings.HasPrefix(title, p) }) {
			h.Errorf("%q has no commands", title)
		}
		for _, b := range blocks {
			h.run(b[1])
		}
		if title == "Remove a failed member" {
			h.c.Restart(2) // it is found again, and is the new machine of the next section
			h.run("# on n3\npeer wait-ready --quorum")
		}
		if title == "Change IP addresses" { // here n4 has replaced n1
			h.run("# on n4\nsystemctl start peer")
		}
		if title == "Permanent quorum loss" {
			h.bringBack(0)
		}
		for prefix, want := range after {
			if strings.HasPrefix(title, prefix) {
				h.awaitMembers(title, want)
			}
		}
		if h.saved != "" {
			if got := h.peer([]string{"peer", "kv", "get", "greeting"}); got != "hello\n" {
				h.Errorf("after %q the greeting is %q", title, got)
			}
		}
	}
}

// loseTheVoter gives n1 the only vote of two machines, and kills it.
func (h *hosts) loseTheVoter() {
	if slices.ContainsFunc(h.c.Node(1).Status().Members, func(m node.MemberStatus) bool { return m.Self && m.Role == "voter" }) {
		h.run("# on n2\npeer leave\npeer join")
		h.awaitMembers("n1 gets the vote", "n1 voter, n2 learner")
	}
	h.run("# on n2\npeer wait-ready --quorum")
	h.c.Kill(0)
}

// loseAll leaves nothing of two machines but a snapshot.
func (h *hosts) loseAll() {
	h.snapshotThenWrite(0)
	backup := filepath.Join(h.TempDir(), "backup.db")
	if err := os.Rename(h.saved, backup); err != nil {
		h.Fatal(err)
	}
	h.saved = backup
	for i := range 2 {
		h.c.Stop(i)
		if err := os.RemoveAll(h.c.Config(i).DataDir); err != nil {
			h.Fatal(err)
		}
	}
}

// bringBack starts a machine that was declared lost. On a busy host it may hear from its peers too late, and block
// until an operator decides.
func (h *hosts) bringBack(i int) {
	n := h.c.Restart(i)
	for end := time.Now().Add(time.Minute); n.Status().Leader != h.c.Node(1).Status().ID && time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		if n.Status().Phase == node.Blocked {
			n.GiveUpData(h.Context())
		}
	}
	h.run(fmt.Sprintf("# on n%d\npeer wait-ready --quorum", i+1))
}

// snapshotThenWrite takes a snapshot on that machine, and then changes a key.
func (h *hosts) snapshotThenWrite(on int) {
	h.on = on
	h.peer([]string{"peer", "kv", "put", "greeting", "hello"})
	h.saved = strings.TrimSpace(h.peer([]string{"peer", "snapshot", "save"}))
	h.peer([]string{"peer", "kv", "put", "greeting", "spoilt"})
}

var shBlock = regexp.MustCompile("(?ms)^```sh\n(.*?)^```\n")

// hosts are the machines of the page.
type hosts struct {
	*testing.T
	c        *nodetest.Machines
	count    int
	on       int    // the machine on which commands run, from 0
	retained string // what peer reset printed last
	saved    string // the snapshot NAME
}

func (h *hosts) run(block string) {
	h.Helper()
	for line := range strings.Lines(strings.NewReplacer(" &&\n", "\n", " && ", "\n").Replace(block)) {
		line = strings.TrimSpace(line)
		if _, err := fmt.Sscanf(line, "# on n%d", &h.on); err == nil {
			h.on--
			continue
		}
		words := strings.Fields(line)
		switch {
		case strings.HasPrefix(line, "dpkg -i "): // which restarts what runs
			h.c.Restart(h.on)
		case strings.HasPrefix(line, "dpkg -x "):
		case strings.HasPrefix(line, "install -d "):
			if err := os.Mkdir(h.c.Config(h.on).DataDir, 0o700); err != nil {
				h.Fatal(err)
			}
		case words[0] == "new/usr/bin/peer":
			if in := node.Inspect(h.c.Config(h.on)); len(in.Problems) > 0 || in.ID == "" {
				h.Errorf("peer inspect says %+v", in)
			}
		case len(words) < 2 || (words[0] != "systemctl" && words[0] != "peer"):
			h.Fatalf("%q: what is it?", line)
		case words[0] == "peer":
			h.peer(words)
		case slices.Contains([]string{"stop", "disable"}, words[1]):
			h.c.Stop(h.on)
		case h.on == h.count:
			h.c.Add()
			h.count++
		default:
			h.c.Restart(h.on)
		}
	}
}

func (h *hosts) peer(words []string) string {
	h.Helper()
	cfg := h.c.Config(h.on)
	for i, w := range words {
		words[i] = strings.Replace(w, "/var/lib/peer", cfg.DataDir, 1)
		switch w {
		case "kept-…":
			words[i] = filepath.Base(h.retained)
		case "FILE":
			words[i] = h.saved
		case "NAME":
			words[i] = filepath.Base(h.saved)
		}
	}
	if !slices.ContainsFunc(words, func(w string) bool { return strings.HasPrefix(w, "--data-dir") }) {
		words = append(words, "--socket="+filepath.Join(cfg.DataDir, "peer.sock"))
	}
	ctx, cancel := context.WithTimeout(h.Context(), 2*time.Minute) // the restore of a stopped cluster waits for one
	defer cancel()
	var out, errs bytes.Buffer
	app := App()
	app.Writer, app.ErrWriter = &out, &errs
	if code := Run(ctx, app, words); code != 0 {
		h.Fatalf("%s on n%d exited with %d: %s", strings.Join(words, " "), h.on+1, code, errs.String())
	}
	if slices.Contains(words, "reset") {
		h.retained = strings.TrimSpace(out.String())
	}
	return out.String()
}

// formerSingleNode is a machine that was alone and has data, with the configuration of a cluster.
func formerSingleNode(t *testing.T) *hosts {
	dir := t.TempDir()
	n, err := node.Start(t.Context(), node.Config{DataDir: filepath.Join(dir, "n1")})
	if err == nil {
		err = errors.Join(n.Ready(t.Context()), n.Close())
	}
	if err != nil {
		t.Fatal(err)
	}
	return &hosts{T: t, c: nodetest.Cluster(t, 1, node.Config{DataDir: dir, StartAlone: true, Voters: 3}), count: 1}
}

// awaitMembers waits until member ls shows these members, or those after a |.
func (h *hosts) awaitMembers(title, want string) {
	h.Helper()
	h.on = 1
	var got []string
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		got = nil
		for line := range strings.Lines(h.peer([]string{"peer", "member", "ls"})) {
			if f := strings.Fields(strings.Replace(line, " (this)", "", 1)); len(f) > 1 && (f[1] == "voter" || f[1] == "learner") {
				got = append(got, f[0]+" "+f[1])
			}
		}
		slices.Sort(got)
		if slices.Contains(strings.Split(want, "|"), strings.Join(got, ", ")) {
			return
		}
	}
	h.Errorf("%s: the members are %q, want %s", title, got, want)
}

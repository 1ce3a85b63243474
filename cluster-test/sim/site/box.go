//go:build linux && amd64

package site

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"regexp"
	"runtime/pprof"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/cluster-test/app"
	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/cluster-test/sim/kernel"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/node"
)

// origin finds the innermost function of etcd or of this project in a stack.
var origin = regexp.MustCompile(`(?m)^(go\.etcd\.io|github\.com/quorate)/[^(\n]*`)

// A box is a machine whose program has a node inside. A service manager starts that again when it ends.
type box struct {
	*kernel.Machine
	s       *site
	cfg     node.Config
	belongs bool // to the site, so its program uses the recipes
	holds   int  // faults that keep its program from starting
	stopped bool // a person has stopped the program
	pauses  int
	onLog   func(message string) // may be nil

	emptyAt int64 // see app.Config
	life    int
	proc    *kernel.Process
	rec     *history.Recorder
	node    *node.Node
	program *app.Program
	quit    chan struct{} // closed to stop the program in order
	exit    error         // why the last process ended by itself

	status        node.Status
	statusAt      time.Duration
	appliedBefore uint64  // two looks ago
	revision      int64   // that its own member was seen to have
	revisions     []int64 // the same at each look
	cluster       uint64  // etcd's ID of that data
	setAside      []int64 // the times at which it has renamed data to kept-…

	damaged, flipped bool // the files of its member
	copiedFlip       bool // its member got a copy from a leader with a flipped bit
	cutAfter         int  // changes of its disk until the power goes; 0 = never
	cutAfterSnapshot int  // the same, from when a raft snapshot replaces its database

	changes   int           // of its disk, ever
	leastFree int64         // bytes on its disk at any change
	copiedAt  time.Duration // when a copy last replaced its database

	kept        []promise
	healings    []int64       // the times that its status has shown
	damagedDirs []fs.FileInfo // what the next healing must keep
}

const copiesMade = "copies of the database"

const lookEvery = time.Second

func (s *site) newBox(m *kernel.Machine, cfg node.Config) *box {
	level := slog.LevelInfo
	if s.has(debugLog) {
		level = slog.LevelDebug
	}
	cfg.Name = m.Name
	cfg.DataDir = m.Disk.Dir + "/data"
	cfg.Socket = m.Dir + "/run/peer.sock"
	cfg.TTL = app.TTL
	cfg.Snapshots.Every = time.Minute
	b := &box{Machine: m, s: s}
	cfg.Logger = slog.New(slog.NewTextHandler(s.Log(m.Name), &slog.HandlerOptions{Level: level, ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey {
			return slog.Attr{}
		}
		if a.Key == slog.MessageKey && strings.HasPrefix(a.Value.String(), judge.RefusalMessage) {
			s.rec.Note(history.Op{Kind: judge.MemberRefused, Name: b.Name})
		}
		if a.Key == slog.MessageKey && b.onLog != nil {
			b.onLog(a.Value.String())
		}
		return a
	}}))
	if s.has(walDir) {
		cfg.WALDir = m.Disk.Dir + "/log"
	}
	if s.has(quickRaft) {
		cfg.Timing = node.Timing{Tick: 20 * time.Millisecond, Election: 200 * time.Millisecond}
	}
	if s.has(apps) {
		cfg.Apps = []node.App{{Name: app.Guest, Quota: app.GuestQuota}}
	}
	cfg.EtcdConfig = func(e *embed.EtcdConfig) {
		if s.has(copies) {
			e.SnapshotCount, e.SnapshotCatchUpEntries = 100, 30
		}
		if s.has(smallDatabase) {
			e.QuotaBackendBytes = 24 << 20
		}
	}
	b.cfg = cfg
	m.Disk.Before = b.beforeChange
	m.Disk.Undid = func(from, to string) { b.s.say("the power cut undoes the change of a name from %q to %q", from, to) }
	return b
}

func (b *box) beforeChange(what, path string) {
	b.changes++
	b.leastFree = min(b.leastFree, b.Disk.Free())
	if what != "write" && what != "sync" && strings.HasSuffix(path, ".snap.db"+b.database()) {
		b.s.result.Counts[copiesMade]++
		b.copiedAt = b.s.Now()
		b.s.say("%s installs a raft snapshot", b.Name)
		b.s.rec.Note(history.Op{Kind: judge.RaftSnapshotInstalled, Name: b.Name})
		b.cutAfter = max(b.cutAfter, b.cutAfterSnapshot)
	}
	if strings.Contains(path, "/etcd"+b.cfg.DataDir+"/kept-") {
		b.setAside = append(b.setAside, history.Now())
	}
	if b.cutAfter > 0 {
		b.cutAfter--
		if b.cutAfter == 0 {
			b.s.say("%s: the power goes before the %s of %s", b.Name, what, path)
			b.PowerCut()
		}
	}
}

func (b *box) process() string { return fmt.Sprint(b.Name, ".", b.life) }

// hold keeps the program from starting, until release is called.
func (b *box) hold() (release func()) {
	b.holds++
	return func() {
		b.holds--
		b.start()
	}
}

// start switches the machine on and starts the program, unless that runs or must not.
func (b *box) start() {
	if b.proc.Runs() || b.holds > 0 {
		return
	}
	if b.stopped {
		b.Start(func() {})
		return
	}
	if b.life == 0 {
		b.emptyAt = history.Now()
	}
	b.life++
	b.rec = b.s.log.Begin(b.process())
	b.node = nil
	b.program = nil
	b.quit = make(chan struct{})
	b.pauses = 0
	var exit error
	b.proc = b.Start(func() { exit = b.run() })
	go func(p *kernel.Process, name string, life int, rec *history.Recorder) {
		<-p.Ended
		b.s.rec.Note(history.Op{Kind: judge.Fault, Item: "kill", Name: name, Result: history.OK})
		if p.Crash != "" {
			exit = fmt.Errorf("%s, in %s", p.Crash, origin.FindString(p.Stack[strings.LastIndex(p.Stack, "\npanic(")+1:]))
		}
		if exit == nil {
			return
		}
		b.s.say("%s ends: %v\n%s", name, exit, p.Stack)
		b.s.told(rec, exit)
		o := history.Op{Kind: judge.Exit, Error: exit.Error(), Live: p.Crash != ""}
		if b.votes() && b.s.voters() < 3 {
			o.Item = judge.NeededForQuorum
		}
		rec.Note(o)
		pause := 2 * time.Second
		if b.exit != nil { // as systemd's RestartSteps= does
			pause = 8 * time.Second
		}
		b.exit, b.s.healthy = exit, false
		time.Sleep(pause)
		if b.life == life && b.On() {
			b.start()
		}
	}(b.proc, b.process(), b.life, b.rec)
}

// told records the problem that an error has, if any.
func (s *site) told(rec *history.Recorder, err error) {
	if e, ok := errors.AsType[*node.Error](err); ok {
		rec.Note(history.Op{Kind: judge.ProblemReported, Name: e.Code, Error: e.Error()})
	}
}

// run is the program. It returns an error if its node ends by itself.
func (b *box) run() error {
	pprof.SetGoroutineLabels(pprof.WithLabels(context.Background(), pprof.Labels("process", b.process())))
	n, err := node.Start(context.Background(), b.nodeConfig())
	if err != nil {
		return err
	}
	b.node = n
	for began, applied := b.s.Now(), uint64(0); ; {
		if b.belongs && b.program == nil {
			if b.program, err = app.Start(b.workloads(), n, b.rec, b.s.counters); err != nil {
				return err
			}
		}
		b.appliedBefore, applied = applied, b.status.Etcd.Applied
		b.status, b.statusAt = n.Status(), b.s.Now()
		if b.statusAt-began > 10*time.Second {
			b.exit = nil
		}
		b.noteHealing()
		go b.readRevision(n)
		select {
		case <-time.After(lookEvery):
		case <-n.Done():
			return n.Err()
		case <-b.quit:
			if b.program != nil {
				b.within(2*time.Second, b.program.Rest)
			}
			b.s.say("%s is closed: %v", b.process(), n.Close())
			return nil
		}
	}
}

func (b *box) readRevision(n *node.Node) {
	if b.status.ServedBy != "" || b.status.Etcd.MemberID == "" {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), lookEvery)
	defer cancel()
	if answer, err := n.Etcd().Get(ctx, "revision", clientv3.WithSerializable()); err == nil && strings.TrimLeft(n.Status().Etcd.MemberID, "0") == fmt.Sprintf("%x", answer.Header.MemberId) {
		b.revision, b.cluster = answer.Header.Revision, answer.Header.ClusterId
		if b.status.Leader != "" {
			b.s.served[b.cluster] = history.Now()
		}
		b.revisions = append(b.revisions, b.revision)
	}
}

func (b *box) workloads() app.Config {
	// Each member applies the calls of all machines, so more machines rest longer. A few served machines
	// come on top of the full load of three, as they do on a real site.
	n := max(b.s.shape.machines, 2)
	if b.s.shape.name == "served" {
		n = b.s.shape.listed
	}
	scale := time.Duration(n * min(n, b.s.voters()+1))
	return app.Config{
		Node: b.Name, Life: b.life, Dir: b.Dir, Voters: b.s.voters(), Seed: b.s.plan.Seed, Zone: b.s.plan.Zone, Light: true, Short: b.s.has(shortLeases),
		Recipes: b.s.recipes(), Pace: 4*time.Second*scale + 10*time.Second, Focus: b.s.plan.Focus, FocusPace: 250 * time.Millisecond * scale,
		AppPorts: [2]int{app.WithPorts.Port, app.WithPorts.ZooKeeper}, EmptyAt: b.emptyAt,
	}
}

// recipes are the workloads of each program.
func (s *site) recipes() []string {
	names := []string{app.Witness.Name, app.Members.Name}
	for _, w := range app.Workloads {
		if !w.Real && (len(s.plan.Recipes) == 0 || slices.Contains(s.plan.Recipes, w.Name)) {
			names = append(names, w.Name)
		}
	}
	if slices.Contains(s.plan.Recipes, app.Planned.Name) {
		names = append(names, app.Planned.Name)
	}
	return append(names, s.optionalRecipes()...)
}

// within runs f in the program's process, and reports whether it has returned in that time.
func (b *box) within(limit time.Duration, f func()) bool {
	done, p := make(chan struct{}), b.proc
	p.Go(func() {
		f()
		close(done)
	})
	select {
	case <-done:
		return true
	case <-p.Ended:
	case <-time.After(limit):
	}
	return false
}

// stop ends the program in order, or by force when a service manager would.
func (b *box) stop() {
	p := b.proc
	if !p.Runs() {
		return
	}
	select {
	case <-b.quit:
	default:
		close(b.quit)
	}
	select {
	case <-p.Ended:
	case <-time.After(90 * time.Second):
		p.Kill()
	}
}

// answers reports whether status is that of a running program, and recent.
func (b *box) answers() bool {
	return b.proc.Runs() && b.node != nil && b.program != nil && b.s.Now()-b.statusAt < 2*lookEvery
}

func (b *box) leads() bool { return b.answers() && b.status.Quorum && b.status.Leader == b.status.ID }

// role is the last one that it was seen to have.
func (b *box) role() string {
	i := slices.IndexFunc(b.status.Members, func(m node.MemberStatus) bool { return m.Self })
	switch {
	case b.status.Etcd.MemberID == "" || i < 0:
		return "served"
	case b.status.Members[i].Leader:
		return "leader"
	case b.status.Members[i].Role == "voter":
		return "follower"
	}
	return "copy"
}

func (b *box) hasMember() bool { return b.role() != "served" }

func (b *box) votes() bool { return b.role() == "leader" || b.role() == "follower" }

// problems are what a person at the machine reads: its status, or the last words of its program.
func (b *box) problems() []node.Problem {
	if e, ok := errors.AsType[*node.Error](b.exit); ok && !b.answers() {
		return []node.Problem{e.Problem}
	} else if !b.answers() {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(b.status.Problems), func(p node.Problem) bool { return judge.Tolerated(p.Code) })
}

//go:build linux && amd64

// Package site plays a plan: machines whose programs have a node inside and use the recipes, the faults that
// hit them, and an operator who follows the manual. Then it checks the history.
package site

import (
	"errors"
	"fmt"
	"net/netip"
	"runtime/pprof"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/cluster-test/operator"
	"github.com/quorate/quorate/cluster-test/resource"
	"github.com/quorate/quorate/cluster-test/sim/kernel"
	"github.com/quorate/quorate/cluster-test/sim/plan"
	"github.com/quorate/quorate/node"
)

// A shape is how many machines there are at first, and how many of them are in Join, which all vote.
// Without Join they are paired, and a third may come.
type shape struct {
	name             string
	machines, listed int
	share            int // of random plans
}

// FirstBoots is the shape that package boots plays.
const FirstBoots = "boots"

var shapes = []shape{
	{"box", 1, 0, 2}, {"pair", 2, 0, 5}, {"two", 2, 2, 3}, {"three", 3, 3, 6}, {"five", 5, 5, 1}, {"served", 6, 3, 1},
	{FirstBoots, 0, 0, 2}, {"fleet", 20, 3, 0},
}

// The options of a plan.
const (
	cold          = "cold"           // the faults begin during the first boot
	copies        = "copies"         // raft keeps so little of its log that a member catches up by a copy of the database
	apps          = "apps"           // the nodes have an application
	smallDatabase = "small-database" // it is soon full
	walDir        = "wal-dir"        // raft's log has a directory of its own
	shortLeases   = "short-leases"   // of locks and elections
	quickRaft     = "quick-raft"     // the timing that is advised for them
	compares      = "compares"       // the members compare their data often; a plan with a flipped bit always has that
	debugLog      = "debug-log"      // the nodes log all; that changes the run
)

var options = []string{cold, copies, apps, smallDatabase, walDir, shortLeases, quickRaft, debugLog, compares, cron, ports, backups}

type site struct {
	*kernel.World
	plan     plan.Plan
	shape    shape
	debug    bool
	secret   string // for planned operations
	all      []*box // also those that a person may add
	log      history.Log
	rec      *history.Recorder
	counters *resource.Table
	result   plan.Result
	stuck    chan struct{} // closed when the run cannot go on

	inEffect   []*incident
	unsettled  []*incident // that began since the site was last healthy
	lastChange time.Duration
	healthy    bool             // it has recovered from all faults: see lacks
	formed     bool             // it has been healthy once
	reserved   bool             // data is at risk, or a person is at work: see reserve
	operator   chan struct{}    // full during a planned operation
	maintained *operator.Site   // nil before the first one
	stored     bool             // large values; once is enough, for it takes long
	hurt       *box             // the last one whose files were damaged
	forks      []int64          // the revisions from which machines may have gone on apart, since the site was last healthy
	served     map[uint64]int64 // when each cluster was last seen with a leader, by etcd's ID
}

// Play plays the plan, with the machines' files below dir. The result lacks what the world knows.
func Play(w *kernel.World, p plan.Plan, dir string, debug bool) plan.Result {
	history.Now = func() int64 { return int64(w.Now()) }
	s := &site{World: w, plan: p, debug: debug, stuck: make(chan struct{}), result: plan.Result{Faults: map[string]int{}, Counts: map[string]int{}}}
	s.served = map[uint64]int64{}
	s.operator = make(chan struct{}, 1)
	s.shape, _ = shapeOf(p.Shape)
	s.rec, s.counters = s.log.Begin("plan"), resource.NewTable(s.log.Begin("resource"))
	if s.has(compares) || slices.ContainsFunc(p.Steps, func(s plan.Step) bool { return s.Kind == judge.Flip }) {
		compareEvery = shortCompare
	}
	cfg := node.Config{}
	if s.shape.listed > 0 {
		s.secret = node.NewSecret()
		cfg.Cluster, cfg.Secret = "sim", node.SecretText(s.secret)
	}
	for i := range s.shape.listed {
		cfg.Join = append(cfg.Join, address(i).String())
	}
	for i := range max(s.shape.machines, 3) {
		name := fmt.Sprint("n", i+1)
		s.all = append(s.all, s.newBox(w.Add(name, address(i), dir+"/"+name), cfg))
	}
	done := make(chan struct{})
	go s.watch()
	go func() {
		defer close(done)
		s.boot()
		s.leaveDormant()
		s.inflictAll()
		s.recover()
		quiet := time.After(judge.QuietPeriod)
		s.report()
		s.settle()
		s.readDormant()
		s.askCalendar()
		s.outliveHolders()
		<-quiet
		s.awaitLateAlarm()
		s.lastWords()
	}()
	select {
	case <-done:
	case <-s.stuck:
	}
	return s.verdict()
}

func address(i int) netip.Addr { return netip.AddrFrom4([4]byte{10, 0, 0, byte(i + 1)}) }

func (s *site) has(option string) bool { return slices.Contains(s.plan.With, option) }
func (s *site) paired() bool           { return s.shape.listed == 0 }

// boxes are the machines that belong to the site now.
func (s *site) boxes() []*box {
	return slices.DeleteFunc(slices.Clone(s.all), func(b *box) bool { return !b.belongs })
}

func (s *site) others(b *box) []*box {
	return slices.DeleteFunc(s.boxes(), func(o *box) bool { return o == b })
}

func (s *site) voters() int {
	switch {
	case !s.paired():
		return s.shape.listed
	case len(s.boxes()) < 3:
		return 1
	}
	return 3
}

func (s *site) say(format string, args ...any) { fmt.Fprintf(s.Log("#"), format, args...) }

// giveUp ends the run, since what must work does not. It never returns.
func (s *site) giveUp(err error) {
	for _, b := range s.boxes() {
		err = fmt.Errorf("%w; %s says %v", err, b.Name, b.problems())
	}
	s.say("stuck: %v\n%s", err, s.goroutines())
	s.rec.Note(history.Op{Kind: judge.NotRecovered, Error: err.Error()})
	close(s.stuck)
	select {}
}

// goroutines returns the calls of the programs that run, by the label that each gives itself.
func (s *site) goroutines() (text string) {
	var all strings.Builder
	pprof.Lookup("goroutine").WriteTo(&all, 1)
	for group := range strings.SplitSeq(all.String(), "\n\n") {
		if s.debug && slices.ContainsFunc(s.all, func(b *box) bool { return b.proc.Runs() && strings.Contains(group, `"`+b.process()+`"`) }) {
			text += group + "\n"
		}
	}
	return text
}

// until repeats try until it succeeds. It gives up once that has taken too long without a fault.
func (s *site) until(what string, try func() error) {
	for began := s.Now(); ; time.Sleep(time.Second) {
		err := try()
		if err == nil {
			return
		}
		faulty := slices.ContainsFunc(s.inEffect, func(in *incident) bool { return in.cause != judge.Operator })
		if !faulty && s.Now()-max(began, s.lastChange) > judge.MaxRecoveryTime {
			s.giveUp(fmt.Errorf("%s: %w", what, err))
		}
	}
}

// boot switches the machines on for the first time.
func (s *site) boot() {
	for _, b := range s.all[:s.shape.machines] {
		b.belongs = !s.paired() || b == s.all[0]
		b.start()
	}
	if s.shape.name == "pair" {
		s.reserved = true
		go func() {
			s.pair(s.all[0], s.all[1])
			s.reserved = false
		}()
	}
	if !s.has(cold) {
		s.until("the first boot", func() error {
			if !s.formed {
				return errors.Join(errors.New("the site is not whole"), s.lacks())
			}
			return nil
		})
	}
}

// watch records when the site has become healthy again.
func (s *site) watch() {
	for ; ; time.Sleep(time.Second) {
		if s.healthy || len(s.inEffect) > 0 || (s.shape.name == "pair" && len(s.boxes()) < 2) || s.Now()-s.lastChange < 2*lookEvery || s.lacks() != nil {
			continue
		}
		recovered := history.Op{Kind: judge.Recovered}
		for _, b := range s.boxes() {
			recovered.Items, b.damaged = append(recovered.Items, judge.MemberOf(b.Name, b.status.Etcd.MemberID)), b.damaged && b.flipped
			if !b.damaged {
				b.damagedDirs = nil
			}
		}
		for _, in := range s.unsettled {
			in.settled()
		}
		s.say("the site is whole")
		s.rec.Note(recovered)
		s.healthy = true
		s.formed = true
		s.unsettled = nil
		s.forks = nil
	}
}

// lacks says what the site needs to be healthy: one cluster with the right members, all of them up to date, and
// all other machines served.
func (s *site) lacks() error {
	boxes := s.boxes()
	i := slices.IndexFunc(boxes, (*box).leads)
	if i < 0 {
		return errors.New("nobody leads")
	}
	leader, members := boxes[i], map[string]bool{}
	for _, b := range boxes {
		switch st := b.status; {
		case !b.answers():
			return fmt.Errorf("%s does not run", b.Name)
		case st.Phase != node.Running || !st.Quorum || st.Leader != leader.status.ID:
			return fmt.Errorf("%s is %s, and does not follow %s", b.Name, st.Phase, leader.Name)
		case slices.ContainsFunc(st.Problems, func(p node.Problem) bool { return p.Code == "data-corrupt" }):
			return fmt.Errorf("%s refuses writes, since members differ", b.Name)
		case (st.Etcd.MemberID == "") == (st.ServedBy == ""):
			return fmt.Errorf("%s has the member %q, and is served by %q", b.Name, st.Etcd.MemberID, st.ServedBy)
		case st.Etcd.MemberID != "" && st.Etcd.Applied < leader.appliedBefore:
			return fmt.Errorf("%s lags", b.Name)
		case st.Etcd.MemberID != "":
			members[st.ID] = true
		}
	}
	if want := min(len(boxes), s.voters()+1); len(members) != want {
		return fmt.Errorf("%d machines have a member, not %d", len(members), want)
	}
	votes := 0
	for _, m := range leader.status.Members {
		if (m.Role != "") != members[m.ID] {
			return fmt.Errorf("the leader lists %+v", m)
		}
		if m.Role == "voter" {
			votes++
		}
	}
	if votes != s.voters() {
		return fmt.Errorf("%d machines vote, not %d", votes, s.voters())
	}
	return nil
}

// unwell is like lacks, but also demands that all calls have worked since that time, and no problem is left.
func (s *site) unwell(since time.Duration) error {
	if err := s.lacks(); err != nil || !s.healthy {
		return errors.Join(errors.New("the site is not whole"), err)
	}
	for _, b := range s.boxes() {
		if call := b.program.Failing(int64(since)); call != "" {
			return fmt.Errorf("%s: %s", b.Name, call)
		}
	}
	for _, b := range s.boxes() {
		if len(b.problems()) > 0 {
			return errors.New("a problem is left")
		}
	}
	return nil
}

// recover waits until all works again. A person comes if the site needs long, and follows its advice.
func (s *site) recover() {
	s.say("all faults are over")
	followed, since := map[string]int{}, s.Now()
	if s.voters() < 3 && slices.ContainsFunc(s.all, func(b *box) bool { return b.flipped }) {
		time.Sleep(10 * time.Second) // a node that has just started verifies its values only at its first poll
	}
	s.until("recover", func() error {
		err := s.unwell(since)
		if err != nil && s.Now()-since > judge.MaxFalseHealthy+2*judge.MaxDetectionDelay && s.followAdvice(followed) {
			since, s.lastChange = s.Now(), s.Now()
		}
		return err
	})
	s.result.Recovery = s.Now() - since
}

// settle ends the work. Twice: what one process settles, the others may see only then.
func (s *site) settle() {
	s.say("all works")
	s.rec.Note(history.Op{Kind: judge.WorkloadEnd})
	for _, phase := range []func(*box){func(b *box) { b.program.Rest() }, func(b *box) { b.program.Settle() }, func(b *box) { b.program.Settle() }} {
		var all sync.WaitGroup
		for _, b := range s.boxes() {
			all.Go(func() {
				if !b.within(5*time.Minute, func() { phase(b) }) {
					s.giveUp(fmt.Errorf("the work of %s does not come to its end", b.Name))
				}
			})
		}
		all.Wait()
	}
}

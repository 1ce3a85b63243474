package rig

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/quorate/quorate/cluster-test/faultfs"
	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/cluster-test/wire"
	"github.com/quorate/quorate/internal/wallclock"
)

// A Fault is something that happens to one node, or to all at once, and lasts a
// while.
type Fault struct {
	Kind     string
	Leader   bool                // the node leads raft
	All      bool                // it happens to all
	Late     bool                // it happens to the machine that is off at first
	On       Role                // who can have it
	Long     bool                // it takes too long for a short run
	From, To time.Duration       // how long it lasts
	begin    func(*Node) error   // an error: it did not bite
	also     func(*Node) []*Node // whom else it may cost a lease
	shown    func(*Node) error   // what nodes must say of it before it ends; an error: they do not
	end      func(*Node) error
	network  bool // it needs a network for each node
	disk     bool // it needs a disk for each node
	clock    bool // it needs a clock for each process
	guard    bool // it needs a program under peer guard
	daemon   bool // it needs the program that goes into the background under its guard
	spare    bool // it needs a machine with a copy
	few      bool // it needs a cluster in which no other machine takes a free place
	command  bool // it needs commands that run programs
}

// Faults are all there are. A pause is shorter than each lease of the
// application, or longer; a raft leader that is stopped for longer than an
// election takes is deposed.
var Faults = []Fault{
	{Kind: "kill", From: 0, To: 5 * time.Second, begin: (*Node).crash, end: (*Node).start},
	{Kind: "kill leader", Leader: true, From: 0, To: 9 * time.Second, begin: (*Node).crash, end: (*Node).start},
	{Kind: "kill all", All: true, From: 0, To: 2 * time.Second, begin: (*Node).crash, also: (*Node).others, end: (*Node).start},
	{Kind: "kill guarded", From: 0, To: 5 * time.Second, begin: (*Node).dieGuarded, end: (*Node).start},
	{Kind: "kill guarded leader", Leader: true, From: 0, To: 5 * time.Second, begin: (*Node).dieGuarded, end: (*Node).start},
	{Kind: "kill while its guard works", From: 0, To: 5 * time.Second, begin: (*Node).dieWithGuard, end: (*Node).start, guard: true},
	{Kind: "lose guard", From: time.Second, To: 3 * time.Second, begin: (*Node).orphan, end: (*Node).stay, guard: true},
	{Kind: "power cut under guard", Long: true, From: 0, To: 5 * time.Second, begin: (*Node).lose, end: (*Node).start, guard: true, daemon: true},
	{Kind: "kill commands", From: 0, To: time.Second, begin: (*Node).killWrappers, end: (*Node).stay, command: true},
	{Kind: "pause commands", From: 4 * time.Second, To: 6 * time.Second, begin: (*Node).stopWrappers, end: (*Node).contWrappers, command: true},
	{Kind: "stop", From: 0, To: 2 * time.Second, begin: (*Node).finish, end: (*Node).start},
	{Kind: "stop leader", Leader: true, From: 0, To: 2 * time.Second, begin: (*Node).finish, end: (*Node).start},
	{Kind: "pause below TTL", From: 300 * time.Millisecond, To: 1500 * time.Millisecond, begin: (*Node).pause, end: (*Node).resume},
	{Kind: "pause past TTL", From: 4 * time.Second, To: 5 * time.Second, begin: (*Node).pause, end: (*Node).resume},
	{Kind: "pause leader", Leader: true, From: 2 * time.Second, To: 5 * time.Second, begin: (*Node).pause, end: (*Node).resume},
	{Kind: "no more files", From: time.Second, To: 6 * time.Second, begin: (*Node).starve, end: (*Node).feed},
	{Kind: "compactions", From: time.Second, To: 4 * time.Second, begin: (*Node).compact, end: (*Node).keep},
	{Kind: "slow reader of a snapshot", On: Member, Long: true, From: time.Second, To: 3 * time.Second, begin: (*Node).readSlowly, end: (*Node).dismiss},
	{Kind: "kill and start amid odd requests", Long: true, From: time.Second, To: 3 * time.Second, begin: (*Node).startAmidRequests, end: (*Node).dismiss},
	// All nodes share the processors that a flood takes. bench overload counts the leases that it costs.
	{Kind: "flood", Long: true, From: 5 * time.Second, To: 10 * time.Second, begin: (*Node).flood, also: (*Node).others, end: (*Node).dismiss},

	{Kind: "kill a member that serves", On: Serving, From: 0, To: 5 * time.Second, begin: (*Node).crash, end: (*Node).start},
	{Kind: "pause a member that serves", On: Serving, From: 4 * time.Second, To: 5 * time.Second, begin: (*Node).pause, end: (*Node).resume},
	on(Serving, link("isolate a member that serves", 4*time.Second, 6*time.Second, around(wire.Link{Cut: true}, none))),
	{Kind: "kill a guarded machine without a member", On: Served, From: 0, To: 5 * time.Second, begin: (*Node).dieGuarded, end: (*Node).start},
	{Kind: "pause a machine without a member", On: Served, From: 4 * time.Second, To: 5 * time.Second, begin: (*Node).pause, end: (*Node).resume},
	on(Served, link("isolate a machine without a member", 4*time.Second, 6*time.Second, around(wire.Link{Cut: true}, none))),

	{Kind: "wipe", From: 0, To: 3 * time.Second, begin: (*Node).wipe, end: (*Node).start},
	{Kind: "wipe one after another by exit codes", Long: true, From: 0, To: time.Second, begin: (*Node).exchangeAll, also: (*Node).others, end: (*Node).stay},
	{Kind: "wipe and remove a voter", On: Voter, From: 0, To: 3 * time.Second, begin: (*Node).replace, end: (*Node).start, spare: true},
	{Kind: "leave", From: 0, To: 3 * time.Second, begin: (*Node).leave, end: (*Node).comeBack},
	{Kind: "leave while the leader dies", On: Member, From: 0, To: 3 * time.Second, begin: (*Node).leaveMidst, also: (*Node).leads, end: (*Node).comeBackMidst},
	{Kind: "leave while it gets its copy", On: Member, Long: true, From: 0, To: time.Second, begin: (*Node).leaveWhileCopying, end: (*Node).comeBack, network: true, few: true},
	{Kind: "late machine", Late: true, From: time.Second, To: 3 * time.Second, begin: (*Node).come, end: (*Node).stay},
	{Kind: "retire machine", Late: true, From: 0, To: time.Second, begin: (*Node).retire, end: (*Node).stay},
	{Kind: "new address", From: 0, To: 3 * time.Second, begin: (*Node).move, end: (*Node).restart, network: true},
	{Kind: "new addresses", All: true, From: 0, To: 2 * time.Second, begin: (*Node).move, also: (*Node).others, end: (*Node).start, network: true},

	clock("clock in 1970", yearsBack, wallclock.Always),
	clock("clock a year ahead", 365*24*time.Hour, wallclock.Always),
	clock("clock swings by an hour", time.Hour, wallclock.Swinging),
	{Kind: "kill and start in 1970", From: time.Second, To: 5 * time.Second, begin: (*Node).startInThePast, end: (*Node).rightClock, clock: true},

	{Kind: "power cut", All: true, From: 0, To: 2 * time.Second, begin: (*Node).blackout, also: (*Node).others, end: (*Node).start, disk: true},
	{Kind: "power cut of one", On: Member, From: 0, To: 5 * time.Second, begin: (*Node).blackout, end: (*Node).start, disk: true},
	disk("stall disk", time.Second, 5*time.Second, faultfs.Trouble{Stall: true}),
	leader(disk("stall disk leader", 4*time.Second, 6*time.Second, faultfs.Trouble{Stall: true})),
	disk("slow disk", 2*time.Second, 6*time.Second, faultfs.Trouble{Delay: 100 * time.Millisecond}),
	{Kind: "all disks slow for a minute", All: true, Long: true, From: time.Minute, To: time.Minute + time.Second, begin: (*Node).slowEverywhere, also: (*Node).others, end: (*Node).mend, disk: true},
	{Kind: "disk nearly full", On: Member, From: time.Second, To: 4 * time.Second, begin: (*Node).nearlyFull, end: (*Node).mend, disk: true},
	{Kind: "broken disk", On: Member, From: 0, To: 3 * time.Second, begin: (*Node).breakDisk, end: (*Node).replug, disk: true},

	link("isolate", time.Second, 6*time.Second, around(wire.Link{Cut: true}, none)),
	leader(link("isolate leader", 2*time.Second, 6*time.Second, around(wire.Link{Cut: true}, none))),
	costly(link("cut one way", 2*time.Second, 5*time.Second, (*Node).cutOneWay), (*Node).next),
	costly(leader(link("cut one way leader", 2*time.Second, 5*time.Second, (*Node).cutOneWay)), (*Node).next),
	shows(link("cut raft port", 0, time.Second, cutPort(raftPort, gossipPort)), (*Node).leaderless),
	shows(link("cut gossip port", 0, time.Second, cutPort(gossipPort, raftPort)), (*Node).unheard),
	costly(link("reset connections", 2*time.Second, 4*time.Second, (*Node).reset), (*Node).others),
	costly(link("flap", 3*time.Second, 6*time.Second, around(wire.Link{Flap: 500 * time.Millisecond}, func(f flow) bool { return f.missing >= 200 })), (*Node).others),
	link("delay 50 ms", 2*time.Second, 4*time.Second, around(wire.Link{Delay: 50 * time.Millisecond, Jitter: 20 * time.Millisecond}, taking(50*time.Millisecond))),
	costly(link("delay 200 ms", 2*time.Second, 5*time.Second, around(wire.Link{Delay: 200 * time.Millisecond, Jitter: 50 * time.Millisecond}, taking(200*time.Millisecond))), (*Node).others),
	link("lose 1 %", 2*time.Second, 3*time.Second, around(wire.Link{Loss: 0.01}, losing(0.005))),
	link("lose 10 %", 2*time.Second, 4*time.Second, around(wire.Link{Loss: 0.1}, losing(0.05))),
	costly(link("lose 30 %", 2*time.Second, 5*time.Second, around(wire.Link{Loss: 0.3}, losing(0.15))), (*Node).others),
	link("reorder", 2*time.Second, 4*time.Second, around(wire.Link{Reorder: 0.1}, func(f flow) bool { return f.late > 0 })),
	link("duplicate", 2*time.Second, 4*time.Second, around(wire.Link{Duplicate: 0.2}, func(f flow) bool { return f.twice > 0 })),
	link("corrupt", 2*time.Second, 4*time.Second, (*Node).corrupt),
	costly(link("narrow", 3*time.Second, 6*time.Second, around(wire.Link{Rate: 256e3 / 8}, losing(0.1))), (*Node).others),
}

// Possible returns the faults that this cluster can have, and why it cannot have
// the others. Faults for kinds of machines that it lacks are in neither list.
func (c *Cluster) Possible() (possible []Fault, skipped map[string]error) {
	skipped = map[string]error{}
	for _, f := range Faults {
		if machines := c.all[0].cfg.Machines; f.few && machines > Voters || f.spare && machines <= Voters || (f.On == Served || f.On == Serving) && machines <= Voters+1 {
			continue
		}
		if f.network && c.net == nil {
			skipped[f.Kind] = c.NoNetwork
			continue
		}
		if f.disk && c.NoDisk != nil {
			skipped[f.Kind] = c.NoDisk
			continue
		}
		if err := wallclock.Supported(); f.clock && err != nil {
			skipped[f.Kind] = err
			continue
		}
		if f.guard && !c.site.Guarded {
			skipped[f.Kind] = errors.New("no program has a guard")
			continue
		}
		if f.command && !slices.Contains(c.all[0].cfg.Recipes, "command") {
			skipped[f.Kind] = errors.New("no command runs a program")
			continue
		}
		possible = append(possible, f)
	}
	return possible, skipped
}

// Inflict lets n have the fault for that long, and records when, and whether it took effect. An
// error says that the cluster is no longer usable.
func (c *Cluster) Inflict(ctx context.Context, f Fault, n *Node, lasts time.Duration) error {
	// A node that has not caught up since the last fault still counts as down. A second fault would
	// leave no majority.
	if err := c.Ready(ctx); err != nil {
		return err
	}
	life, leads := n.cfg, f.All
	if n.isOn() {
		s, err := n.answer(ctx)
		if err != nil {
			return c.stuck(ctx, n.explain(err))
		}
		leads = leads || s.Leader == s.ID
	} else {
		life.Life++ // that begins with the fault
	}
	victims := []*Node{n}
	if f.All {
		victims = c.Nodes
	}
	o := c.rec.Call(history.Op{Kind: judge.Fault, Name: life.Process(), Item: f.Kind, Live: leads})
	o.Result = history.OK
	if f.also != nil {
		for _, other := range f.also(n) {
			o.Items = append(o.Items, other.cfg.Process())
		}
	}
	before := c.Term(ctx)
	errs := make(chan error)
	for _, n := range victims {
		go func() { errs <- f.begin(n) }()
	}
	for range victims {
		if err := <-errs; err != nil {
			o.Result, o.Error = history.No, err.Error()
		}
	}
	select {
	case <-time.After(lasts):
	case <-ctx.Done():
	}
	if f.shown != nil && ctx.Err() == nil {
		o := history.Op{Kind: judge.Shown, Name: n.cfg.Process(), Item: f.Kind, Result: history.OK}
		if err := f.shown(n); err != nil {
			o.Result, o.Error = history.No, err.Error()
		}
		c.rec.Note(o)
	}
	for _, n := range victims {
		if err := f.end(n); err != nil {
			return fmt.Errorf("end the fault %q of %s: %w", f.Kind, n.Name(), err)
		}
	}
	if now := c.Term(ctx); before != 0 && now > before { // else nobody could say
		o.N = int64(now - before)
	}
	c.rec.Return(o)
	return nil
}

// Term is the newest raft term that a node knows. Each election adds one.
func (c *Cluster) Term(ctx context.Context) (newest uint64) {
	for _, n := range c.Nodes {
		if s, err := n.status(ctx); err == nil {
			newest = max(newest, s.Etcd.Term)
		}
	}
	return newest
}

// crash ends the process, and nothing else. start starts the node again.
func (n *Node) crash() error {
	if !n.runs() {
		return n.explain(errors.New("the process was gone before"))
	}
	if !n.kill() {
		return errors.New("the process ended by itself")
	}
	return nil
}

// finish has the node stop in order, as a restart of its service does. It must
// succeed.
func (n *Node) finish() error {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	err := n.process.end(ctx)
	if err != nil {
		n.c.rec.Note(history.Op{Kind: judge.Unsettled, Name: n.cfg.Process(), Error: err.Error()})
	}
	return err
}

func (n *Node) pause() error { return n.stop() }

func (n *Node) resume() error { return n.cont() }

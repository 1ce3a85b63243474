//go:build linux && amd64

package site

import (
	"context"
	"slices"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/cluster-test/sim/kernel"
	"github.com/quorate/quorate/node"
)

// A kind is one sort of fault, or one procedure of an operator.
type kind struct {
	name   string           // as plans and logs spell it
	share  int              // a random plan has it with a probability of share/11
	risky  bool             // it can destroy data, or is a procedure; such steps run one at a time: see reserve
	fits   func(shape) bool // whether it applies to a site of that shape
	inject func(*incident)  // returns when the fault has ended
}

func anyShape(shape) bool     { return true }
func several(s shape) bool    { return s.machines > 1 }
func unlisted(s shape) bool   { return s.listed == 0 }
func twoOrThree(s shape) bool { return s.machines == 2 || s.machines == 3 }

var kinds = []kind{
	{"isolate", 2, false, several, cut(true, true)},
	{"cut inwards", 1, false, several, cut(true, false)},
	{"cut outwards", 1, false, several, cut(false, true)},
	{"cut link", 1, false, several, cutLink},
	{"partition", 1, false, several, partition},
	{"cut gossip port", 1, false, several, cutPort(4780)},
	{"cut RPC port", 1, false, several, cutPort(4781)},
	{"cut raft port", 1, false, several, cutPort(4782)},
	{"flap", 1, false, several, flap},
	{"delay", 1, false, several, badLink(func(in *incident) kernel.Link {
		d := in.upTo(pick(in.rand, 200*time.Millisecond, time.Second))
		return kernel.Link{Delay: d, Jitter: d / 4}
	})},
	{"lose packets", 1, false, several, badLink(func(in *incident) kernel.Link { return kernel.Link{Loss: pick(in.rand, 0.01, 0.1, 0.3)} })},
	{"reset connections", 1, false, several, badLink(func(*incident) kernel.Link { return kernel.Link{Reset: 0.01} })},
	{"narrow link", 1, false, several, badLink(func(*incident) kernel.Link { return kernel.Link{Rate: 64 << 10} })},
	{"new address", 1, true, several, newAddress},

	{"kill", 2, false, anyShape, down(func(b *box) { b.proc.Kill() })},
	{judge.CrashLoop, 1, false, anyShape, crashLoop},
	{"guarded kill", 1, false, several, down(killGuarded)},
	{"stop", 1, false, anyShape, down((*box).stop)},
	{"pause", 2, false, anyShape, pause},
	{"power cut", 2, false, anyShape, down((*box).PowerCut)},
	{"power cut of all", 1, false, several, blackout},
	{"power cut amid writes", 2, false, anyShape, cutDuringWrites},
	{"power cut after a copy", 1, false, several, cutAfterSnapshot},
	{"no descriptors", 1, false, anyShape, noDescriptors},
	{"wrong clock", 1, false, anyShape, wrongClock},

	{"slow disk", 2, false, anyShape, slowDisk},
	{"all disks slow", 1, false, several, allDisksSlow},
	{"full disk", 4, false, anyShape, fullDisk},
	{"failing syncs", 1, false, anyShape, failSyncs},
	{"lost disk", 1, true, func(s shape) bool { return !unlisted(s) }, loseDisk},
	{"set back", 2, true, anyShape, rollBack},
	{"set back several", 1, true, several, rollBackSeveral},
	{"set back all", 1, true, several, rollBackAll},
	{"torn logs", 1, true, anyShape, tearLogs},
	{judge.CorruptTail, 4, true, func(s shape) bool { return s.machines == 1 }, corruptWALTail},
	{"second fault", 1, true, several, secondFault},
	{"damage with little room", 1, true, twoOrThree, damageWithLittleRoom},
	{judge.Flip, 2, true, anyShape, flipBit},
	{"cut file", 1, true, anyShape, cutFile},
	{"lost directory", 1, true, anyShape, loseDirectory},

	{"compactions", 1, false, anyShape, compactions},
	{"slow reader", 1, false, anyShape, slowReader},
	{"odd requests", 1, false, anyShape, oddRequests},
	{judge.FaultyProgram, 1, false, anyShape, oddProgram},
	{"full database", 1, false, anyShape, fullDatabase},
	{"full quota", 1, false, anyShape, fullQuota},

	{"replace", 2, true, several, replace},
	{"leave", 1, true, several, leave},
	{"leave while copying", 1, true, several, leaveWhileCopying},
	{"snapshot", 1, false, anyShape, snapshot},
	{"restore", 2, true, anyShape, restore},
	{"restore stopped", 1, true, anyShape, restoreStopped},
	{"pair", 2, true, unlisted, pairAnother},
	{"take over", 3, true, twoOrThree, takeOver},
	{"take over old data", 2, true, func(s shape) bool { return s.name == "pair" }, takeOverOldData},
	{"change secret", 1, true, several, changeSecret},
}

func kindOf(name string) (kind, bool) {
	all := slices.Concat(kinds, plannedKinds())
	if i := slices.IndexFunc(all, func(k kind) bool { return k.name == name }); i >= 0 {
		return all[i], true
	}
	return kind{}, false
}

func (b *box) links(inwards, outwards bool) func(from, to *kernel.Machine) bool {
	return func(from, to *kernel.Machine) bool {
		return (inwards && to == b.Machine) || (outwards && from == b.Machine)
	}
}

// cut returns a fault that drops the victim's traffic in the given directions.
func cut(inwards, outwards bool) func(*incident) {
	return func(in *incident) {
		harms := itsVictim
		if inwards != outwards { // a leader that is half cut off steps down late
			harms = ifLeader
		}
		if in.N%2 == 0 && in.victim.leads() && in.standBy() {
			time.Sleep(judge.BystanderTTL/3 - 50*time.Millisecond) // so the first renewal meets the election
		}
		in.contendForLock()
		in.begin(judge.Cut, harms, "")
		defer in.Impair(kernel.Link{Cut: true}, in.victim.links(inwards, outwards))()
		in.awaitEnd()
	}
}

func cutLink(in *incident) {
	if len(in.boxes()) < 2 {
		return
	}
	a, b, both := in.victim.Machine, pick(in.rand, in.others(in.victim)...).Machine, in.rand.IntN(2) == 0
	in.begin(judge.Cut, everybody, ", towards %s, both ways: %t", b.Name, both)
	defer in.Impair(kernel.Link{Cut: true}, func(from, to *kernel.Machine) bool { return (from == a && to == b) || (both && from == b && to == a) })()
	in.awaitEnd()
}

func partition(in *incident) {
	var side []string
	for _, b := range in.boxes() {
		if b == in.victim || in.rand.IntN(3) == 0 {
			side = append(side, b.Name)
		}
	}
	in.begin(judge.Cut, everybody, ", one side is %v", side)
	defer in.Impair(kernel.Link{Cut: true}, func(from, to *kernel.Machine) bool {
		return slices.Contains(side, from.Name) != slices.Contains(side, to.Name)
	})()
	in.awaitEnd()
}

func cutPort(port uint16) func(*incident) {
	return func(in *incident) {
		if in.victim.role() != "served" {
			in.begin(judge.BadLink, ifLeader, "")
			defer in.Impair(kernel.Link{Cut: true, Port: port}, in.victim.links(true, true))()
			in.awaitEnd()
		}
	}
}

// flap cuts the victim off and reconnects it, again and again.
func flap(in *incident) {
	in.begin(judge.BadLink, ifLeader, "")
	for end := in.Now() + in.For; in.Now() < end; time.Sleep(in.upTo(time.Second)) {
		reconnect := in.Impair(kernel.Link{Cut: true}, in.victim.links(true, true))
		time.Sleep(in.upTo(time.Second))
		reconnect()
	}
}

// badLink returns a fault that impairs all links of the victim.
func badLink(impairment func(*incident) kernel.Link) func(*incident) {
	return func(in *incident) {
		l := impairment(in)
		in.begin(judge.BadLink, ifLeader, ": %+v", l)
		defer in.Impair(l, in.victim.links(true, true))()
		in.awaitEnd()
	}
}

// newAddress moves a machine, and moves it back. Nobody changes a join list.
func newAddress(in *incident) {
	in.begin(judge.Operator, everybody, "")
	move := func(by int) {
		defer in.victim.hold()()
		in.victim.PowerCut()
		in.victim.Addr = address(slices.Index(in.all, in.victim) + by)
	}
	move(100)
	in.awaitEnd()
	move(0)
}

// down returns a fault that stops the victim by calling stop, and keeps it off.
func down(stop func(*box)) func(*incident) {
	return func(in *incident) {
		in.standBy()
		in.contendForLock()
		in.begin(judge.Down, itsVictim, "")
		defer in.victim.hold()()
		stop(in.victim)
		in.awaitEnd()
	}
}

// killGuarded has the other nodes free what the dead process held.
func killGuarded(b *box) {
	b.proc.Kill()
	b.s.say("%s: the guard: %v", b.Name, b.Run(func() error {
		g := node.NewGuard(b.cfg.DataDir)
		defer g.Close()
		legacy, err := g.Take()
		if err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		return legacy.Release(ctx)
	}))
}

func pause(in *incident) {
	in.holdItem()
	b, p, rec := in.victim, in.victim.proc, in.victim.rec
	if !p.Runs() {
		return
	}
	in.begin(judge.Down, itsVictim, "")
	defer rec.Return(rec.Call(history.Op{Kind: judge.Stall}))
	b.pauses++
	p.Pause(true)
	in.awaitEnd()
	if b.proc == p {
		b.pauses--
		p.Pause(b.pauses > 0)
	}
}

func blackout(in *incident) {
	in.begin(judge.Down, everybody, "")
	for _, b := range in.boxes() {
		defer b.hold()()
		b.PowerCut()
	}
	in.awaitEnd()
}

// cutDuringWrites cuts the power right before some write, sync or rename. Half of the time, that happens during
// a start.
func cutDuringWrites(in *incident) {
	b := in.victim
	in.begin(judge.Down, itsVictim, "")
	if in.rand.IntN(2) == 0 {
		b.proc.Kill()
		b.start()
	}
	b.cutAfter = 1 + in.rand.IntN(pick(in.rand, 20, 150))
	in.awaitEnd()
	b.cutAfter = 0
	b.start()
}

// cutAfterSnapshot keeps a machine off until it has fallen behind. If it then receives a raft snapshot, the power
// is cut soon after.
func cutAfterSnapshot(in *incident) {
	b := in.victim
	in.begin(judge.Down, itsVictim, "")
	on := b.switchOff()
	time.Sleep(10 * time.Second)
	b.cutAfterSnapshot = 1 + in.rand.IntN(40)
	on()
	time.Sleep(5 * time.Second)
	b.cutAfter, b.cutAfterSnapshot = 0, 0
	b.start()
}

func noDescriptors(in *incident) {
	if !in.victim.NoFiles {
		in.begin(judge.NoDescriptors, ifLeader, "")
		in.victim.NoFiles = true
		in.awaitEnd()
		in.victim.NoFiles = false
	}
}

// wrongClock affects one machine at a time, since schedules tolerate no more.
func wrongClock(in *incident) {
	if slices.ContainsFunc(in.inEffect, func(o *incident) bool { return o.cause == judge.WrongClock }) {
		return
	}
	by := pick(in.rand, time.Hour, -time.Hour, 365*24*time.Hour, time.Unix(0, 0).Sub(kernel.Epoch))
	in.ahead = by
	in.begin(judge.WrongClock, nobody, ", by %v", by)
	in.victim.SetClock(by)
	in.awaitEnd()
	in.victim.SetClock(0)
}

func slowDisk(in *incident) {
	delay := pick(in.rand, in.upTo(100*time.Millisecond), in.upTo(2*time.Second), time.Hour)
	in.begin(judge.SlowDisk, ifLeader, ", by %v", delay)
	in.victim.Disk.SyncTime += delay
	in.awaitEnd()
	in.victim.Disk.SyncTime -= delay
}

func allDisksSlow(in *incident) {
	delay := in.upTo(150 * time.Millisecond)
	in.begin(judge.SlowDisk, everybody, ", by %v", delay)
	for _, b := range in.boxes() {
		b.Disk.SyncTime += delay
		defer func() { b.Disk.SyncTime -= delay }()
	}
	in.awaitEnd()
}

// minFreeForLocks is the free space with which the manual guarantees that locks and deletes keep working.
const minFreeForLocks = 80 << 20

// fullDisk fills the victim's disk, as another program would. Sometimes the site stores large values meanwhile.
func fullDisk(in *incident) {
	left, cause := pick(in.rand, 0, in.rand.Int64N(minFreeForLocks), minFreeForLocks+in.rand.Int64N(40<<20)), judge.DiskFull
	if left >= minFreeForLocks {
		cause = judge.DiskLow
	}
	stores := left > 0 && !in.stored && !in.has(smallDatabase) && in.rand.IntN(3) < 1+int(left/minFreeForLocks)
	in.stored = in.stored || stores
	in.begin(cause, everybody, ", %d MiB left, large values: %t", left>>20, stores)
	free := in.victim.Disk.Fill(left)
	if !stores {
		in.awaitEnd()
		free()
		return
	}
	on := pick(in.rand, in.boxes()...)
	in.fill(on, on.cfg.Socket, left+16<<20, 5*time.Second, free)
}

func failSyncs(in *incident) {
	if !in.victim.Disk.FailSyncs {
		in.begin(judge.BrokenDisk, itsVictim, "")
		in.victim.Disk.FailSyncs = true
		in.awaitEnd()
		in.victim.Disk.FailSyncs = false
	}
}

//go:build linux && amd64

package site

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/cluster-test/sim/kernel"
	"github.com/quorate/quorate/cluster-test/sim/plan"
	"github.com/quorate/quorate/cmd/peer/command"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// People follow docs/operations.md. They type the real commands, and try again if one fails.

// peer runs a command of peer on the machine, and returns its standard output.
func (b *box) peer(line string) (string, error) {
	var out, said strings.Builder
	args := append([]string{"peer"}, strings.Fields(line)...)
	if !strings.Contains(line, "--data-dir") {
		args = append(args, "--socket", b.cfg.Socket)
	}
	if strings.HasPrefix(line, "snapshot rm kept-") {
		b.auditKept()
	}
	data := b.memberDirs()
	err := b.Run(func() error {
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
		defer cancel()
		app := command.App()
		app.Writer, app.ErrWriter = &out, &said
		if code := command.Run(ctx, app, args); code != 0 {
			return fmt.Errorf("exit code %d: %s", code, strings.Join(strings.Fields(said.String()), " "))
		}
		return nil
	})
	b.s.say("%s$ peer %s: %v", b.Name, line, cmp.Or(err, errors.New("done")))
	saysKept := namesKept.MatchString(out.String()+said.String()) && !strings.HasPrefix(line, "snapshot rm")
	if err == nil && (saysKept || keepsData.MatchString(line)) {
		b.kept = append(b.kept, promise{"peer " + line, data})
	}
	if err != nil && strings.Contains(err.Error(), "corrupt") {
		b.s.rec.Note(history.Op{Kind: judge.ProblemReported, Name: "damaged", Error: err.Error()})
	}
	return out.String(), err
}

// must repeats a command until it succeeds.
func (b *box) must(line string) (out string) {
	b.s.until("peer "+line+" on "+b.Name, func() (err error) {
		if out, err = b.peer(line); err != nil {
			time.Sleep(2 * time.Second)
		}
		return err
	})
	return out
}

const waitReady = "wait-ready --quorum"

// switchOff is systemctl stop, and on is systemctl start.
func (b *box) switchOff() (on func()) {
	b.stopped = true
	b.stop()
	return func() {
		b.stopped = false
		if b.On() {
			b.start()
		}
	}
}

func (in *incident) work() { in.begin(judge.Operator, everybody, "") }

// mayTrip may hinder the work that begins now on a machine: the power goes before some change of the disk, or
// the disk has little room. So procedures are interrupted at any point.
func (in *incident) mayTrip(b *box) {
	trip := &incident{site: in.site, rand: in.rand, victim: b}
	var end func()
	switch in.rand.IntN(3) {
	case 0:
		trip.Step = plan.Step{Kind: "power cut amid writes", For: 3 * time.Second}
		trip.begin(judge.Down, itsVictim, "")
		b.cutAfter = 1 + in.rand.IntN(pick(in.rand, 20, 80))
		end = func() { b.cutAfter = 0; b.start() }
	case 1:
		left := in.rand.Int64N(minFreeForLocks)
		trip.Step = plan.Step{Kind: "full disk", For: 10 * time.Second}
		trip.begin(judge.DiskFull, everybody, ", %d MiB left", left>>20)
		end = b.Disk.Fill(left)
	default:
		return
	}
	go func() {
		trip.awaitEnd()
		end()
		trip.over()
	}()
}

// pair makes a single box one of the site.
func (s *site) pair(inviter, b *box) {
	s.until("pair "+b.Name, func() error {
		out, err := inviter.peer("invite")
		if err == nil {
			_, err = b.peer("accept " + strings.Fields(out)[0] + " --give-up-data")
		}
		return err
	})
	b.belongs = true
	b.must(waitReady)
}

func pairAnother(in *incident) {
	if n := len(in.boxes()); n < len(in.all) {
		in.work()
		in.all[n].start()
		time.Sleep(time.Second)
		in.mayTrip(pick(in.rand, in.victim, in.all[n]))
		in.pair(in.victim, in.all[n])
	}
}

// replace gives machines new disks, each as soon as the exit code of the one before allows it.
func replace(in *incident) {
	in.work()
	them := append([]*box{in.victim}, in.others(in.victim)...)
	for _, b := range them[:pick(in.rand, 1, min(3, len(them)))] {
		if in.voters() < 3 {
			b.must("leave --force")
		}
		release := b.hold()
		b.wipe()
		if other := in.others(b)[0]; len(in.boxes()) > in.voters() && in.voters() >= 3 && in.rand.IntN(2) == 0 {
			other.peer("member remove " + b.Name)
		}
		time.Sleep(in.upTo(3 * time.Second))
		if b.belongs = !in.paired(); in.paired() { // it comes back as a single box
			release()
			in.pair(in.boxes()[0], b)
		} else {
			release()
			b.must(waitReady)
		}
	}
}

func leave(in *incident) {
	in.work()
	in.mayTrip(in.victim)
	in.victim.must("leave --force")
	in.awaitEnd()
	in.comeBack()
}

// comeBack does what the node that has left advises.
func (in *incident) comeBack() {
	in.until("come back", func() error {
		all := in.victim.problems()
		if i := slices.IndexFunc(all, func(p node.Problem) bool { return p.Code == "left" }); i >= 0 {
			return in.carryOut(all[i], actions(in.victim, all[i])[0])
		}
		_, err := in.victim.peer("join")
		return err
	})
}

// leaveWhileCopying has a node leave when it was just let in, and its member has no data yet. raft never
// tells such a member that it was removed.
func leaveWhileCopying(in *incident) {
	b := in.victim
	in.work()
	b.must("leave --force")
	heal := in.Impair(kernel.Link{Delay: 100 * time.Millisecond}, b.links(true, true)) // so that the data is some round trips behind
	b.must("join")
	if n := b.node; n != nil {
		b.within(21*time.Second, func() {
			for end := in.Now() + 20*time.Second; in.Now() < end && n.Status().Etcd.MemberID == ""; {
				time.Sleep(10 * time.Millisecond)
			}
		})
	}
	heal()
	defer in.Impair(kernel.Link{Cut: true, Port: 4782}, b.links(true, true))()
	if b.node == nil || b.status.Etcd.Applied == 0 { // else it may have its vote already, and need raft to leave
		b.must("leave --force")
		b.must("join")
	}
}

func snapshot(in *incident) {
	in.begin(judge.Client, nobody, "")
	in.mayTrip(in.victim)
	in.victim.peer("snapshot save")
}

// save takes a snapshot on a machine with a member, and lets the site work on. It returns the loss that the
// person accepts by restoring it.
func (in *incident) save() (name string, loss history.Op, p *probe) {
	if in.victim.role() == "served" {
		in.until("find a voter", func() error {
			voter := slices.IndexFunc(in.boxes(), (*box).votes)
			if voter < 0 { // its program is starting
				return errors.New("no machine says that it votes")
			}
			in.victim = in.boxes()[voter]
			return nil
		})
	}
	in.work()
	p = &probe{b: in.victim, name: fmt.Sprint("probe/", in.N)}
	p.beforeSnapshot()
	var info node.SnapshotInfo
	name = in.victim.Dir + "/backup.db" // the program removes the node's own snapshots, and a fault may too
	in.until("save a snapshot", func() error {
		path := strings.TrimSpace(in.victim.must("snapshot save"))
		return in.victim.Run(func() error {
			data, err := os.ReadFile(path)
			if err = errors.Join(err, os.WriteFile(name, data, 0o600)); err == nil {
				info, err = node.CheckSnapshot(name)
			}
			return err
		})
	})
	p.afterSnapshot()
	in.awaitEnd()
	return name, history.Op{Kind: judge.Loss, Item: in.Kind, N: info.Revision}, p
}

// replaced ends the loss of a restore that has replaced all data. Fences are above all earlier ones only if the
// machine's clock was right.
func (in *incident) replaced(loss history.Op) {
	loss.Live = slices.ContainsFunc(in.unsettled, func(o *incident) bool { return o.cause == judge.WrongClock && o.victim == in.victim })
	loss.Name, loss.Result = "", history.OK
	in.rec.Return(loss)
}

func restore(in *incident) {
	name, loss, probe := in.save()
	defer in.outsideHolder()()
	running := in.rec.Call(loss)
	in.mayTrip(in.victim)
	tooLarge, tries, command := false, 0, "snapshot restore "+name
	namedAt := 0 // the try from which on only the probe is restored
	in.until("restore on "+in.victim.Name, func() error {
		tries++
		_, err := in.victim.peer(command)
		if err != nil && strings.Contains(err.Error(), "--setting NAME") { // rows differ, and the bank must not notice the restore
			namedAt = tries
			command += " --setting " + probe.name + " --prefix " + probe.name + "/"
			_, err = in.victim.peer(command)
		}
		if err != nil && probe.err != nil && strings.Contains(err.Error(), "the snapshot does not have") { // the probe's write has failed
			return nil
		}
		tooLarge = err != nil && strings.Contains(err.Error(), "too much differs")
		if tooLarge {
			return nil
		}
		if err != nil {
			time.Sleep(2 * time.Second)
		}
		return err
	})
	running.Name = judge.ByTransaction
	running.Fence = int64(tries - 1)
	replacedAt, replaced := in.victim.replacedSince(running.Call)
	switch {
	case tooLarge: // as the refusal says
		in.rec.Return(running)
		in.restoreAll(name, loss)
	case namedAt == 1:
		running.Kind = judge.RestoredByName
		in.rec.Return(running)
	case namedAt > 1 && !replaced: // an earlier try may have restored all keys
		running.Result = history.Unknown
		in.rec.Return(running)
	case replaced && len(in.boxes()) == 1:
		if tries > 1 { // another try may have restored by a transaction
			in.rec.Note(running)
		}
		running.Call = replacedAt
		in.replaced(running)
	default:
		running.Result = history.OK
		in.rec.Return(running)
	}
	in.makeRoom()
	in.victim.must(waitReady)
	probe.afterRestore()
}

// makeRoom deletes the large values that a restore has brought back, as the problem quota-exceeded says.
func (in *incident) makeRoom() {
	if in.has(smallDatabase) {
		in.until("delete large values", func() error { return in.victim.deleteFillKeys(in.victim.cfg.Socket, fillPrefix) })
	}
}

// restoreStopped sets the whole site back to a snapshot.
func restoreStopped(in *incident) {
	name, loss, probe := in.save()
	defer in.outsideHolder()()
	in.restoreAll(name, loss)
	probe.afterRestore()
}

func (in *incident) restoreAll(name string, loss history.Op) {
	b, alone := in.victim, len(in.boxes()) == 1
	var starts []func()
	for _, o := range append(in.others(b), b) {
		o.cfg.StartAlone = !in.paired()
		if alone && in.rand.IntN(2) == 0 {
			o.proc.Kill()
		}
		starts = append(starts, o.switchOff())
		if !alone || in.rand.IntN(2) == 0 {
			o.must("reset --data-dir " + o.cfg.DataDir)
		}
	}
	in.mayTrip(b)
	b.must("snapshot restore " + name + " --data-dir " + b.cfg.DataDir)
	in.replaced(in.rec.Call(loss)) // no node runs
	starts[len(starts)-1]()
	b.must(waitReady)
	in.makeRoom()
	for i, o := range in.others(b) {
		starts[i]()
		o.must(waitReady)
	}
}

// outsideHolder is another program of the machine that takes a lock with a long TTL, and is then paused. So it
// hears nothing of a restore. next has one more program take that lock.
func (in *incident) outsideHolder() (next func()) {
	b := in.victim
	lock := func(got chan<- struct{}) *kernel.Process {
		rec := in.log.Begin(fmt.Sprint(b.Name, ".outside", in.Now())).For("lock")
		return b.Start(func() {
			ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
			defer cancel()
			o := history.Op{Kind: judge.Acquire, Name: "lock/outside", Call: history.Now(), Result: history.OK}
			c, err := node.Dial(ctx, b.cfg.Socket)
			var h *recipes.Held
			if err == nil {
				h, err = c.Mutex(o.Name, recipes.LockOptions{TTL: 15 * time.Second}).Lock(ctx)
			}
			for ; err == nil && h.Valid(); o.Kind, o.Call = judge.HolderSample, history.Now() {
				o.Fence = h.Fence()
				rec.Note(o)
				got <- struct{}{}
				time.Sleep(time.Millisecond)
			}
		})
	}
	await := func(p *kernel.Process, got <-chan struct{}) {
		select {
		case <-got:
		case <-p.Ended:
		}
	}
	if !b.On() {
		return func() {}
	}
	got := make(chan struct{})
	first := lock(got)
	await(first, got)
	first.Pause(true)
	return func() {
		if b.On() {
			second := lock(got)
			await(second, got)
			second.Kill()
		}
		first.Pause(false)
		await(first, got)
		first.Kill()
	}
}

// takeOver pulls the plugs of the voters, and has another machine go on alone. Later they come back.
func takeOver(in *incident) {
	in.chooseSurvivor()
	in.work()
	in.takeOverAndReturn(func() {})
}

func (in *incident) chooseSurvivor() {
	if len(in.boxes()) == 2 && in.voters() == 1 && in.victim.votes() {
		in.victim = in.others(in.victim)[0]
	}
	if at := slices.IndexFunc(in.boxes(), (*box).hasMember); at >= 0 && !in.victim.hasMember() { // a proxy node has no data
		in.victim = in.boxes()[at]
	}
}

// takeOverOldData has a machine take over that has missed too many writes for the others to rejoin by themselves. So
// one side stops when they return. The operator keeps the running side, or overrules it.
func takeOverOldData(in *incident) {
	in.chooseSurvivor()
	in.work()
	release := in.victim.hold()
	in.victim.PowerCut()
	for range 1000 {
		in.others(in.victim)[0].must("kv put missed x")
	}
	common := in.takeOverAndReturn(release)
	var stopped []*box
	in.until("one side continues", func() error {
		if stopped = slices.DeleteFunc(in.boxes(), func(b *box) bool { return !b.hasYielded() }); len(stopped) == len(in.boxes()) {
			return errors.New("both sides have stopped")
		}
		return nil
	})
	if slices.Contains(stopped, in.victim) && !in.disturbed() {
		in.giveUp(errors.New("writes that were given up have stopped the survivor"))
	}
	if len(stopped) == 1 && in.rand.IntN(2) == 0 {
		chosen, loss := stopped[0], in.beginPossibleLoss(common)
		in.until("overrule on "+chosen.Name, func() error {
			if chosen.answers() && !chosen.hasYielded() { // an earlier try has taken over
				return nil
			}
			return chosen.confirm("take-over")
		})
		chosen.must(waitReady)
		in.rec.Return(loss)
		stopped = in.others(chosen)
	}
	for _, b := range stopped {
		in.until("give up the data of "+b.Name, func() (err error) {
			if _, err = b.peer(waitReady + " --timeout 1s"); err != nil {
				b.peer("join --give-up-data")
			}
			return err
		})
	}
}

func (b *box) hasYielded() bool {
	return slices.ContainsFunc(b.problems(), func(p node.Problem) bool { return p.Code == "taken-over" })
}

// takeOverAndReturn calls switchOn once the others are off. It returns the revision that both sides have.
func (in *incident) takeOverAndReturn(switchOn func()) (common int64) {
	b := in.victim
	var lost []string
	var releases []func()
	for _, o := range in.others(b) {
		lost, releases = append(lost, o.Name), append(releases, o.hold())
		o.PowerCut()
	}
	switchOn()
	if len(lost) > 1 && !in.paired() {
		for _, o := range in.boxes() {
			o.cfg.StartAlone = true
		}
		b.switchOff()()
	}
	loss := in.rec.Call(history.Op{Kind: judge.Loss, Item: in.Kind, N: b.revision})
	cluster := b.cluster
	time.AfterFunc(10*time.Second, func() { in.mayTrip(b) }) // for so long it waits for the lost ones
	in.until("take over on "+b.Name, func() error {
		_, err := b.peer("take-over --lost " + strings.Join(lost, ","))
		if err != nil && b.answers() && b.status.Quorum && b.status.Leader == b.status.ID { // the answer was lost
			return nil
		}
		time.Sleep(3 * time.Second)
		return err
	})
	b.must(waitReady)
	loss.Call, _ = b.replacedSince(loss.Call)
	in.rec.Return(loss)
	in.awaitEnd()
	back := history.Now()
	for _, release := range releases {
		release()
	}
	// The lost machines could not ask b, or have written much that it lacks. In that case b stops before they serve.
	if in.awaitOneSide() && (in.served[cluster] > back || b.hasYielded()) {
		in.lostSince(back, loss.N)
	}
	return loss.N
}

func changeSecret(in *incident) {
	in.work()
	if in.paired() {
		in.mayTrip(pick(in.rand, in.boxes()...))
		in.victim.must("secret change")
		return
	}
	old, next := in.victim.cfg.Secret, node.SecretText(node.NewSecret())
	for _, round := range [][2]node.Secret{{old, next}, {next, old}, {next, {}}} {
		for _, b := range in.boxes() {
			b.cfg.Secret, b.cfg.AlsoTrust = round[0], round[1]
			b.switchOff()()
			b.must(waitReady)
		}
	}
}

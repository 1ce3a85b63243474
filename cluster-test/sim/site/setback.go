//go:build linux && amd64

package site

import (
	"bytes"
	"math"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/cluster-test/sim/kernel"
	"github.com/quorate/quorate/cluster-test/sim/plan"
)

// An image is the snapshot of a virtual machine.
type image struct {
	disk     *kernel.Image
	at       int64
	revision int64 // that its member surely has
}

func (b *box) image() image { return image{b.Disk.Image(), history.Now(), b.revision} }

// putBack gives the machine, which is off, that disk. The zero image is an empty disk.
func (b *box) putBack(im image) {
	b.auditKept()
	b.Disk.Replace(im.disk)
	b.revision, b.revisions, b.emptyAt = im.revision, nil, 0
	b.forget(im.at)
}

// forget records that the journal may have lost the events since that time.
func (b *box) forget(since int64) {
	b.s.rec.Note(history.Op{Kind: judge.JournalLost, Name: b.Name, Call: max(since, 1)})
}

// setBack is a virtual machine that is set back to a snapshot.
func setBack(in *incident) {
	im := in.victim.image()
	if in.N%2 == 0 && in.whole && in.victim.mayHeal() {
		in.restart()
	}
	in.last()
	in.setBackTo(im)
}

// restart lets the others see a later start of the victim. They then know an earlier disk by its counter of starts.
func (in *incident) restart() {
	kill := &incident{site: in.site, rand: in.rand, victim: in.victim, Step: plan.Step{Kind: "kill"}}
	down(func(b *box) { b.proc.Kill() })(kill)
	kill.over()
	time.Sleep(5 * time.Second)
}

func (in *incident) setBackTo(im image) {
	in.damage(harm{what: "the whole disk", ofMember: true, heals: true, keeps: im.revision}, func() { in.victim.putBack(im) })
}

func setBackAll(in *incident) { in.setBackTogether(in.shuffled()) }

// setBackSeveral leaves one machine with a member as it is.
func setBackSeveral(in *incident) {
	them := in.shuffled()
	if i := slices.IndexFunc(them, (*box).hasMember); i >= 0 && len(them) > 1 {
		in.setBackTogether(slices.Delete(them, i, i+1))
	}
}

func (in *incident) shuffled() []*box {
	all := in.boxes()
	in.rand.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	return all
}

// setBackTogether is a hypervisor that takes snapshots of these machines, one after the other. Later it switches the
// whole site off, sets them back, and boots all machines in any order: within a second, or with some late.
func (in *incident) setBackTogether(them []*box) {
	calm, changed := in.whole, in.lastChange
	var images []image
	for _, b := range them {
		images = append(images, b.image())
		time.Sleep(in.For / time.Duration(len(them)))
	}
	calm = calm && in.whole && in.lastChange == changed
	began := history.Now()
	boot := in.damageAll(them)
	for i, b := range them {
		b.putBack(images[i])
	}
	var longest *box // the member that has seen the latest moment
	least, most := int64(math.MaxInt64), int64(0)
	untouched := slices.DeleteFunc(in.boxes(), func(b *box) bool { return slices.Contains(them, b) })
	for _, b := range slices.Concat(them, untouched) {
		if b.hasMember() {
			longest = b
			least = min(least, b.revision)
			most = max(most, b.revision)
		}
	}
	within := pick(in.rand, time.Second, time.Second, 12*time.Second)
	provable := in.voters() >= 3 && !in.has(copies) // a log that was cut proves nothing
	prompt := calm && provable && within == time.Second
	promised := prompt && longest.votes()
	loss := in.doubt(min(least, most))
	boot(within)
	booted := history.Now()
	if disturbed := in.awaitOneSide(); promised && !disturbed {
		loss.N = most
		in.rec.Note(history.Op{Kind: judge.UnforkedRollback, Call: began, Return: booted})
	}
	in.rec.Return(loss)
}

// fork rolls back all machines but one voter, and lets them continue without it. That voter then boots with its cluster
// RPC cut, so only the fork guard protects its writes.
func fork(in *incident) {
	const alone, withoutRPC = 20 * time.Second, 20 * time.Second
	newest, them := in.victim, in.others(in.victim)
	if !newest.votes() {
		return
	}
	var images []image
	least := newest.revision
	for _, b := range them {
		images = append(images, b.image())
		if b.hasMember() {
			least = min(least, b.revision)
		}
	}
	in.last()
	bootNewest := newest.hold()
	boot := in.damageAll(them)
	for i, b := range them {
		b.putBack(images[i])
	}
	defer in.rec.Return(in.doubt(least))
	boot(time.Second)
	time.Sleep(alone)
	mend := in.Impair(kernel.Link{Cut: true, Port: 4781}, newest.links(true, true))
	met := in.rec.Call(history.Op{Kind: judge.ForkMet, Name: newest.Name})
	bootNewest()
	time.Sleep(withoutRPC)
	in.rec.Return(met)
	mend()
	in.awaitOneSide()
}

// tearLogs is a power cut at which all disks lose the end of their log although it was synced, as cheap flash does.
func tearLogs(in *incident) {
	them := slices.DeleteFunc(in.shuffled(), func(b *box) bool { return !b.hasMember() })
	if len(them) == 0 {
		return
	}
	boot := in.damageAll(them)
	least := int64(math.MaxInt64)
	for _, b := range them {
		least = min(least, b.inDatabase())
		in.say("%s loses the end of its log: %v", b.Name, b.tearLog(300+in.rand.Int64N(3000)))
	}
	defer in.rec.Return(in.doubt(least))
	boot(pick(in.rand, time.Second, 5*time.Second))
	in.awaitOneSide()
}

// tearLog zeroes the sectors with the last bytes of the log.
func (b *box) tearLog(last int64) error {
	const sector = 512
	logs, _ := filepath.Glob(b.logDir() + "/*.wal")
	if len(logs) == 0 {
		return os.ErrNotExist
	}
	path := logs[len(logs)-1]
	var end int64
	for _, e := range kernel.Extents(path) {
		if n := len(bytes.TrimRight(e.Data, "\x00")); n > 0 {
			end = e.At + int64(n)
		}
	}
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	from := max(0, end-last) / sector * sector
	_, err = f.WriteAt(make([]byte, end-from), from)
	return err
}

// damageAll begins the damage of these machines, and switches the whole site off. boot switches all on in a random
// order, and returns after the last.
func (in *incident) damageAll(them []*box) (boot func(within time.Duration)) {
	var names []string
	for _, b := range them {
		names = append(names, b.Name)
	}
	in.victim, in.hurt = them[0], pick(in.rand, them...)
	in.begin(judge.Corruption, everybody, ": %v", names)
	for _, b := range them {
		b.damaged = true
		in.rec.Note(history.Op{Kind: judge.Cause, Item: judge.Corruption, Error: in.Kind, Name: b.Name, Items: []string{b.Name}})
	}
	var releases []func()
	for _, b := range in.shuffled() {
		releases = append(releases, b.hold())
		b.PowerCut()
	}
	return func(within time.Duration) {
		for i, release := range releases {
			if i > 0 {
				time.Sleep(in.upTo(within / time.Duration(len(releases)-1)))
			}
			release()
		}
	}
}

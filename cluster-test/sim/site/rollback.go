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

// An image is a hypervisor's snapshot of a machine's disk.
type image struct {
	disk     *kernel.Image
	at       int64 // when it was taken, as by history.Now
	revision int64 // a lower bound of its member's revision
}

func (b *box) image() image { return image{b.Disk.Image(), history.Now(), b.revision} }

// replaceDisk gives the machine, which is off, that disk. The zero image is an empty disk.
func (b *box) replaceDisk(im image) {
	b.auditKept()
	b.Disk.Replace(im.disk)
	b.revision, b.revisions, b.emptyAt = im.revision, nil, 0
	b.forget(im.at)
}

// forget records that the journal may have lost the events since that time.
func (b *box) forget(since int64) {
	b.s.rec.Note(history.Op{Kind: judge.JournalLost, Name: b.Name, Call: max(since, 1)})
}

// rollBack returns the victim's disk to an earlier image.
func rollBack(in *incident) {
	im := in.victim.image()
	if in.N%2 == 0 && in.healthy && in.victim.mayHeal() {
		in.restart()
	}
	in.awaitEnd()
	in.rollBackTo(im)
}

// restart lets the others see a later start of the victim. They then recognize an earlier disk by its start counter.
func (in *incident) restart() {
	kill := &incident{site: in.site, rand: in.rand, victim: in.victim, Step: plan.Step{Kind: "kill"}}
	down(func(b *box) { b.proc.Kill() })(kill)
	kill.over()
	time.Sleep(5 * time.Second)
}

func (in *incident) rollBackTo(im image) {
	in.damage(harm{what: "the whole disk", ofMember: true, heals: true, keeps: im.revision}, func() { in.victim.replaceDisk(im) })
}

func rollBackAll(in *incident) { in.rollBackTogether(in.shuffled()) }

// rollBackSeveral leaves one machine with a member as it is.
func rollBackSeveral(in *incident) {
	victims := in.shuffled()
	if i := slices.IndexFunc(victims, (*box).hasMember); i >= 0 && len(victims) > 1 {
		in.rollBackTogether(slices.Delete(victims, i, i+1))
	}
}

func (in *incident) shuffled() []*box {
	all := in.boxes()
	in.rand.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	return all
}

// rollBackTogether takes images of the victims, one after the other. It then switches the whole site off, rolls the
// victims back, and boots all machines in any order: within a second, or with some late.
//
// The site may continue from its oldest member's revision. But if the members can compare their raft logs before any of
// them leads, and a voter has the newest data, the manual guarantees that this data survives.
func (in *incident) rollBackTogether(victims []*box) {
	wasHealthy, lastChange := in.healthy, in.lastChange
	var images []image
	for _, b := range victims {
		images = append(images, b.image())
		time.Sleep(in.For / time.Duration(len(victims)))
	}
	stayedHealthy := wasHealthy && in.healthy && in.lastChange == lastChange
	began := history.Now()
	boot := in.damageAll(victims)
	for i, b := range victims {
		b.replaceDisk(images[i])
	}
	var newest *box // the member with the latest image, or one that was not rolled back
	minRevision, maxRevision := int64(math.MaxInt64), int64(0)
	untouched := slices.DeleteFunc(in.boxes(), func(b *box) bool { return slices.Contains(victims, b) })
	for _, b := range slices.Concat(victims, untouched) {
		if b.hasMember() {
			newest = b
			minRevision = min(minRevision, b.revision)
			maxRevision = max(maxRevision, b.revision)
		}
	}
	bootSpread := pick(in.rand, time.Second, time.Second, 12*time.Second)
	hasComparableLogs := in.voters() >= 3 && !in.has(copies) // a compacted log proves nothing
	comparesAtBoot := stayedHealthy && hasComparableLogs && bootSpread == time.Second
	mustKeepNewest := comparesAtBoot && newest.votes()
	loss := in.beginPossibleLoss(min(minRevision, maxRevision)) // 0 if no machine has a member
	boot(bootSpread)
	booted := history.Now()
	if disturbed := in.awaitOneSide(); mustKeepNewest && !disturbed {
		loss.N = maxRevision
		in.rec.Note(history.Op{Kind: judge.UnforkedRollback, Call: began, Return: booted})
	}
	in.rec.Return(loss)
}

// fork rolls back all machines but one voter, and lets them continue without it. That voter then boots with its cluster
// RPC cut, so only the fork guard protects its writes.
func fork(in *incident) {
	const withoutNewest, withoutRPC = 20 * time.Second, 20 * time.Second
	newest, victims := in.victim, in.others(in.victim)
	if !newest.votes() {
		return
	}
	var images []image
	minRevision := newest.revision
	for _, b := range victims {
		images = append(images, b.image())
		if b.hasMember() {
			minRevision = min(minRevision, b.revision)
		}
	}
	in.awaitEnd()
	bootNewest := newest.hold()
	boot := in.damageAll(victims)
	for i, b := range victims {
		b.replaceDisk(images[i])
	}
	defer in.rec.Return(in.beginPossibleLoss(minRevision))
	boot(time.Second)
	time.Sleep(withoutNewest)
	restoreRPC := in.Impair(kernel.Link{Cut: true, Port: 4781}, newest.links(true, true))
	met := in.rec.Call(history.Op{Kind: judge.ForkMet, Name: newest.Name})
	bootNewest()
	time.Sleep(withoutRPC)
	in.rec.Return(met)
	restoreRPC()
	in.awaitOneSide()
}

// tearLogs is a power cut at which all disks lose the end of their WAL although it was synced, as cheap flash does.
func tearLogs(in *incident) {
	victims := slices.DeleteFunc(in.shuffled(), func(b *box) bool { return !b.hasMember() })
	if len(victims) == 0 {
		return
	}
	boot := in.damageAll(victims)
	minRevision := int64(math.MaxInt64)
	for _, b := range victims {
		minRevision = min(minRevision, b.inDatabase())
		in.say("%s loses the end of its log: %v", b.Name, b.tearLog(300+in.rand.Int64N(3000)))
	}
	defer in.rec.Return(in.beginPossibleLoss(minRevision))
	boot(pick(in.rand, time.Second, 5*time.Second))
	in.awaitOneSide()
}

// tearLog zeroes the sectors with the last bytes of the WAL.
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
func (in *incident) damageAll(victims []*box) (boot func(within time.Duration)) {
	var names []string
	for _, b := range victims {
		names = append(names, b.Name)
	}
	in.victim, in.hurt = victims[0], pick(in.rand, victims...)
	in.begin(judge.Corruption, everybody, ": %v", names)
	for _, b := range victims {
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

//go:build linux && amd64

package site

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/cluster-test/sim/plan"
)

// cutDatabase is damage that the next start surely finds. also changes the disk further.
func (in *incident) cutDatabase(also func()) {
	in.damage(harm{what: in.victim.database(), ofMember: true, heals: true, plain: true}, func() {
		os.Truncate(in.victim.database(), 8192)
		also()
	})
}

// secondFault damages a member, and strikes again while the site recovers. One voter's disk is always spared.
func secondFault(in *incident) {
	b := in.victim
	if !b.hasMember() || len(in.boxes()) == 1 {
		return
	}
	second := &incident{site: in.site, rand: in.rand, victim: b, Step: plan.Step{For: min(in.For, 5*time.Second)}}
	if in.voters() >= 3 && in.rand.IntN(2) == 0 {
		second.victim = pick(in.rand, in.others(b)...)
	}
	old := second.victim.image()
	time.Sleep(in.upTo(2 * time.Second))
	in.cutDatabase(func() {})
	// Steps of a recovery take milliseconds, so the moment is counted in changes of the disk.
	moment := b.changes + in.rand.IntN(pick(in.rand, 60, 250))
	for end := in.Now() + 5*time.Second; b.changes < moment && in.Now() < end; {
		time.Sleep(2 * time.Millisecond)
	}
	switch second.Kind = pick(in.rand, "cut file", "set back", "power cut", "power cut of all", "isolate"); second.Kind {
	case "cut file":
		second.cutDatabase(func() {})
	case "set back":
		second.rollBackTo(old)
	case "power cut":
		down((*box).PowerCut)(second)
	case "power cut of all":
		blackout(second)
	case "isolate":
		cut(true, true)(second)
	}
	second.over()
}

// damageWithLittleRoom leaves a damaged member room for a new log, and not for a copy of the database too.
func damageWithLittleRoom(in *incident) {
	const (
		stored  = 44        // MiB
		toStart = 160 << 20 // what a new member demands
	)
	b := in.victim
	if in.stored || in.has(smallDatabase) || !b.mayHeal() {
		return
	}
	in.stored = true
	prefix := fmt.Sprint(fillPrefix, in.N, "/")
	b.dial(b.cfg.Socket, 10*time.Second, func(ctx context.Context, c *clientv3.Client) error {
		for i := range stored {
			c.Put(ctx, fmt.Sprint(prefix, i), strings.Repeat("x", 1<<20)) // with less data the copy fits
		}
		return nil
	})
	scarce := &incident{site: in.site, rand: in.rand, victim: b, Step: plan.Step{Kind: "full disk", For: 15 * time.Second}}
	var free func()
	in.cutDatabase(func() {
		spares, _ := filepath.Glob(b.logDir() + "/*.tmp") // the next start would free their room
		for _, path := range spares {
			os.Remove(path)
		}
		b.Disk.Recount()
		left := toStart + 1<<20 + in.rand.Int64N(3<<20)
		scarce.begin(judge.DiskLow, itsVictim, ", %d MiB left", left>>20)
		free = b.Disk.Fill(left)
		b.leastFree = left
	})
	const full = 1 << 20
	for end := in.Now() + scarce.For; in.Now() < end && b.leastFree >= full; { // each failed copy costs real memory
		time.Sleep(10 * time.Millisecond)
	}
	filledByOthers := slices.ContainsFunc(in.unsettled, func(o *incident) bool { return o != scarce && o.victim == b && o.Kind == scarce.Kind })
	if b.leastFree < full && !filledByOthers {
		in.rec.Note(history.Op{Kind: judge.DiskFilled, Name: b.Name, N: b.leastFree})
	}
	free()
	other := pick(in.rand, in.others(b)...)
	other.deleteFillKeys(other.cfg.Socket, prefix) // if that fails, they only cost time
	scarce.over()
}

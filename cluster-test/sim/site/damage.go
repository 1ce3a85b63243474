//go:build linux && amd64

package site

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/cluster-test/sim/kernel"
)

// A harm describes the damage of one disk.
type harm struct {
	what     string
	ofMember bool
	heals    bool  // the manual promises that this needs no person; for a member, only if it may heal
	plain    bool  // the node cannot overlook it
	keeps    int64 // the revision that the member still has if it does overlook it
}

// damage switches the machine off, changes its disk, and switches it on again.
func (in *incident) damage(h harm, change func()) {
	b, began := in.victim, history.Now()
	mayVote := b.votes() || !in.healthy
	in.begin(judge.Corruption, itsVictim, ": %s", h.what)
	if h.heals && (!h.ofMember || b.mayHeal()) {
		in.rec.Note(history.Op{Kind: judge.HealingExpected, Name: b.Name, Call: began})
	}
	release := b.hold()
	b.PowerCut()
	change()
	b.Disk.Recount()
	in.hurt = b
	if h.ofMember {
		b.damaged, b.damagedDirs = true, b.memberDirs()
	}
	time.Sleep(in.upTo(3 * time.Second))
	if h.ofMember && !h.plain && mayVote {
		in.unseen(h.keeps, release)
	} else {
		release()
	}
}

// mayHeal reports whether the other voters are a majority, and the machine has not healed today.
func (b *box) mayHeal() bool {
	b.noteHealing()
	return b.hasMember() && (b.s.voters() >= 3 || b.role() == "copy") && len(b.healings) == 0
}

func loseDisk(in *incident) {
	began := history.Now()
	in.begin(judge.Corruption, itsVictim, "")
	if in.voters() >= 3 {
		in.rec.Note(history.Op{Kind: judge.HealingExpected, Name: in.victim.Name, Call: began})
	}
	defer in.victim.hold()()
	in.victim.wipe()
	in.awaitEnd()
}

func (b *box) wipe() {
	b.PowerCut()
	b.replaceDisk(image{})
	b.emptyAt = history.Now()
}

// file picks a file or directory of the node. The log, the database, the state file and all others together
// have the same chance. It returns "" if there is none.
func (in *incident) file(directory bool) (path string, ofMember bool) {
	var groups [4][]string
	filepath.WalkDir(in.victim.Disk.Dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || path == in.victim.Disk.Dir || path == in.victim.cfg.DataDir || e.IsDir() != directory || (!directory && !e.Type().IsRegular()) {
			return nil
		}
		i := 1 + slices.IndexFunc([][]string{{".wal", "/wal"}, {"/db", "/snap"}, {"/state.json", "/etcd"}}, func(ends []string) bool {
			return strings.HasSuffix(path, ends[0]) || strings.HasSuffix(path, ends[1])
		})
		groups[i] = append(groups[i], path)
		return nil
	})
	some := slices.DeleteFunc(groups[:], func(g []string) bool { return g == nil })
	if len(some) == 0 {
		return "", false
	}
	path = pick(in.rand, pick(in.rand, some...)...)
	if strings.Contains(path, "/snapshots/") {
		in.rec.For("snapshot").Note(history.Op{Kind: judge.FileCorrupted, Name: in.victim.Name, Item: filepath.Base(path)})
	}
	if strings.Contains(path, "/journal") {
		in.victim.forget(0)
	}
	if strings.Contains(path, "/kept-") {
		in.victim.auditKept()
		return path, false
	}
	if path == in.victim.cfg.WALDir { // it has the logs of kept data too
		in.victim.auditKept()
	}
	return path, strings.HasPrefix(path, in.victim.cfg.DataDir+"/etcd") || !strings.HasPrefix(path, in.victim.cfg.DataDir)
}

// written returns the position of a random byte of the file that is not zero, or -1.
func (in *incident) written(path string) (at int64, b byte) {
	at, seen := -1, 0
	for _, e := range kernel.Extents(path) {
		for i, c := range e.Data {
			if c != 0 {
				seen++
				if in.rand.IntN(seen) == 0 {
					at, b = e.At+int64(i), c
				}
			}
		}
	}
	return at, b
}

// cutFile empties a file, or cuts it somewhere.
func cutFile(in *incident) {
	path, ofMember := in.file(false)
	if path == "" {
		return
	}
	size, _ := in.written(path)
	size = pick(in.rand, 0, max(size, 0))
	rewritten := strings.HasSuffix(path, "/state.json") || strings.Contains(path, "/tls/")
	h := harm{what: path, ofMember: ofMember, heals: ofMember || rewritten, plain: filepath.Ext(path) != ".wal", keeps: in.victim.inDatabase()}
	if h.ofMember && h.plain {
		in.standBy()
	}
	in.damage(h, func() { in.say("it has %d bytes left: %v", size, os.Truncate(path, size)) })
}

func loseDirectory(in *incident) {
	if path, ofMember := in.file(true); path != "" {
		in.damage(harm{what: path, ofMember: ofMember, heals: strings.HasSuffix(path, "/tls"), plain: true}, func() { os.RemoveAll(path) })
	}
}

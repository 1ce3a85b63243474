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

// damage switches the machine off, changes its disk, and switches it on again. If that befalls its member,
// the node may not notice that data is missing.
func (in *incident) damage(what string, ofMember bool, change func()) {
	b := in.b
	in.begin(judge.Damage, itsVictim, ": %s", what)
	release := b.hold()
	b.PowerCut()
	change()
	b.Disk.Recount()
	time.Sleep(in.upTo(3 * time.Second))
	if b.damaged, in.hurt = b.damaged || ofMember, b; ofMember {
		in.unseen(release)
	} else {
		release()
	}
}

func loseDisk(in *incident) {
	in.begin(judge.Damage, itsVictim, "")
	defer in.b.hold()()
	in.b.wipe()
	in.last()
}

func (b *box) wipe() {
	b.PowerCut()
	b.Disk.Replace(nil)
	b.revision = 0
}

// setBack is a virtual machine that is set back to a snapshot.
func setBack(in *incident) {
	image := in.b.Disk.Image()
	in.last()
	in.damage("the whole disk", true, func() { in.b.Disk.Replace(image) })
}

// file picks a file or directory of the node. The log, the database, the state file and all others together
// have the same chance. It returns "" if there is none.
func (in *incident) file(directory bool) (path string, ofMember bool) {
	var groups [4][]string
	filepath.WalkDir(in.b.Disk.Dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || path == in.b.Disk.Dir || path == in.b.cfg.DataDir || e.IsDir() != directory || !directory && !e.Type().IsRegular() {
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
	if path = pick(in.rand, pick(in.rand, some...)...); strings.Contains(path, "/snapshots/") {
		in.rec.For("snapshot").Note(history.Op{Kind: judge.Spoiled, Name: in.b.Name, Item: filepath.Base(path)})
	}
	return path, strings.HasPrefix(path, in.b.cfg.DataDir+"/etcd") || !strings.HasPrefix(path, in.b.cfg.DataDir)
}

// written returns the position of a random byte of the file that is not zero, or -1.
func (in *incident) written(path string) (at int64, b byte) {
	at, seen := -1, 0
	for _, e := range kernel.Extents(path) {
		for i, c := range e.Data {
			if c != 0 {
				if seen++; in.rand.IntN(seen) == 0 {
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
	in.damage(path, ofMember, func() { in.say("it has %d bytes left: %v", size, os.Truncate(path, size)) })
}

func loseDirectory(in *incident) {
	if path, ofMember := in.file(true); path != "" {
		in.damage(path, ofMember, func() { os.RemoveAll(path) })
	}
}

// flipBit turns a bit while the machine runs. It lasts until the members have been compared.
func flipBit(in *incident) {
	path, ofMember := in.file(false)
	if db := in.b.cfg.DataDir + "/etcd/member/snap/db"; in.b.role() != "served" && in.rand.IntN(2) == 0 { // most bytes that last are there
		path, ofMember = db, true
	}
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return
	}
	defer f.Close()
	at, was := in.written(path)
	if at < 0 {
		return
	}
	in.begin(judge.Damage, everybody, ": byte %d of %s", at, path)
	if in.hurt = in.b; ofMember {
		in.b.damaged, in.b.flipped = true, true
		in.rec.Call(history.Op{Kind: judge.Loss, Item: judge.Flip, Live: true})
	}
	if spoiled := (history.Op{Kind: judge.Spoiled, Name: in.b.Name, Item: judge.Flip}); strings.Contains(path, "/files/") {
		in.rec.For("files").Note(spoiled)
	} else if ofMember && len(in.boxes()) == 1 {
		in.rec.Note(spoiled)
	}
	f.WriteAt([]byte{was ^ 1<<in.rand.IntN(8)}, at)
	time.Sleep(max(in.For, 75*time.Second))
}

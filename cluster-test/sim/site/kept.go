//go:build linux && amd64

package site

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
)

// A promise is data that a node has said it keeps. Its directories are known by their inodes, since they are renamed.
type promise struct {
	why  string
	dirs []fs.FileInfo
}

const byHealing = "its healing"

var (
	keepsData = regexp.MustCompile(`^(join --give-up-data|reset|take-over --lost)`) // as their help says
	namesKept = regexp.MustCompile(`\bkept-[0-9a-f]+-`)
)

func (b *box) database() string { return b.cfg.DataDir + "/etcd/member/snap/db" }

func (b *box) logDir() string {
	if b.cfg.WALDir != "" {
		return b.cfg.WALDir + "/wal"
	}
	return b.cfg.DataDir + "/etcd/member/wal"
}

// dataDirs returns the directories below these roots that have a database or a log.
func dataDirs(roots ...string) (dirs []fs.FileInfo) {
	for _, root := range roots {
		filepath.WalkDir(root, func(path string, _ fs.DirEntry, _ error) error {
			if filepath.Base(path) != "db" && filepath.Ext(path) != ".wal" {
				return nil
			}
			if file, err := os.Stat(path); err == nil && file.Size() > 0 {
				dir, _ := os.Stat(filepath.Dir(path))
				dirs = append(dirs, dir)
			}
			return nil
		})
	}
	return dirs
}

// memberDirs returns those of the present member.
func (b *box) memberDirs() []fs.FileInfo { return dataDirs(b.database(), b.logDir()) }

// noteHealing takes the node at its word if its status shows a new healing. That ends the promise of the one before.
func (b *box) noteHealing() {
	if at := b.status.Healed; at != nil && !slices.Contains(b.healings, at.Unix()) {
		b.healings = append(b.healings, at.Unix())
		b.kept = slices.DeleteFunc(b.kept, func(p promise) bool { return p.why == byHealing })
		b.kept = append(b.kept, promise{byHealing, b.damagedDirs})
		b.damagedDirs = nil
		b.s.result.Counts["healings"]++
	}
}

// auditKept records whether the disk has all that was promised, and ends these promises. It is called at the end, and
// before a fault or a person may delete such data.
func (b *box) auditKept() {
	b.noteHealing()
	there := dataDirs(b.Disk.Dir)
	for _, p := range b.kept {
		o := history.Op{Kind: judge.DataRetained, Name: b.Name, Item: p.why, Result: history.OK}
		for _, dir := range p.dirs {
			if !slices.ContainsFunc(there, func(d fs.FileInfo) bool { return os.SameFile(d, dir) }) {
				o.Result = history.No
			}
		}
		b.s.rec.Note(o)
	}
	b.kept, b.damagedDirs = nil, nil
}

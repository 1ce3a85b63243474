package embed

import (
	"fmt"
	"sync/atomic"

	"github.com/quorate/quorate/internal/disk"
	"github.com/quorate/quorate/internal/problem"
)

// spaceGuard refuses writes before the disk is full, because on a full disk a write
// to the log fails, and that kills the member.
type spaceGuard struct {
	min     int64 // bytes; negative: no guard
	dirs    []string
	free    atomic.Int64 // free bytes on the fullest disk, at the last check
	files   atomic.Int64 // the fewest free inodes on any disk, at the last check
	noFiles atomic.Bool  // inodes are nearly used up
	low     atomic.Bool  // space or inodes are low
}

func newSpaceGuard(min int64, dirs ...string) *spaceGuard {
	g := &spaceGuard{min: min, dirs: dirs}
	g.free.Store(-1)
	g.files.Store(-1)
	return g
}

// look measures the free space on the disks. If a disk cannot be read, the previous
// values stay.
func (g *spaceGuard) look() {
	least, files, few := int64(-1), int64(disk.Unlimited), false
	for _, d := range g.dirs {
		free, err := disk.Look(d)
		if err != nil {
			return
		}
		if least < 0 || free.Bytes < least {
			least = free.Bytes
		}
		files = min(files, free.Files)
		few = few || free.FewFiles(g.noFiles.Load())
	}
	if least < 0 {
		return
	}
	few = few && g.min >= 0
	g.free.Store(least)
	g.files.Store(files)
	g.noFiles.Store(few)
	g.low.Store(spaceLow(g.low.Load(), least, g.min) || few)
}

// spaceLow decides whether writes are refused. Once refusals have begun, they go on
// until an eighth more than the minimum is free. Otherwise each accepted write
// would start the refusals again.
func spaceLow(was bool, free, min int64) bool {
	if min < 0 {
		return false
	}
	if was {
		return free < min+min/8
	}
	return free < min
}

// refusal returns the error for a write that needs space, or nil if there is enough
// space.
func (g *spaceGuard) refusal() error {
	if !g.low.Load() {
		return nil
	}
	return g.tooLittle()
}

func (g *spaceGuard) tooLittle() error {
	dir := ""
	if len(g.dirs) > 0 {
		dir = g.dirs[0]
	}
	why := fmt.Sprintf("%d MiB are free under %s, but the required minimum is %d MiB", g.free.Load()>>20, dir, g.min>>20)
	if g.noFiles.Load() {
		why = fmt.Sprintf("only %d more files can be made on the disk: its inodes are nearly used up", g.files.Load())
	}
	return problem.Refuse(ErrNoSpace, "space-low", "writes are refused because the disk is nearly full", why,
		disk.Room(dir, nil)+"; deletes are still accepted, and writes resume automatically")
}

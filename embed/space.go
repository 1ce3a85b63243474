package embed

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quorate/quorate/embed/internal/inprocess"
	"github.com/quorate/quorate/internal/disk"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/space"
	"github.com/quorate/quorate/internal/wait"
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

	voterLow atomic.Bool // this member is a copy, and the disk of the only voter is low; see watchVoter
	written  atomic.Bool // a write has come since watchVoter last looked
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
	switch {
	case g.low.Load():
		return g.tooLittle()
	case g.voterLow.Load():
		return problem.Refuse(ErrNoSpace, "leader-space-low", space.DiskRefusal, space.VoterDisk,
			"free space on that machine; see there how much: peer status")
	case !g.written.Load():
		g.written.Store(true)
	}
	return nil
}

// admit is like refusal, but lets a write that frees space use the reserve. It keeps five eighths of
// the minimum, which by default is still more than the next file of the log takes.
func (g *spaceGuard) admit(ctx context.Context, req any) error {
	if g.low.Load() && !g.noFiles.Load() && g.free.Load() >= g.min/8*5 && inprocess.MayUseReserve(ctx, req) {
		return nil
	}
	if (standsForDelete(req) || g.voterLow.Load() && !g.low.Load()) && inprocess.MayUseReserve(ctx, req) {
		return nil
	}
	return g.refusal()
}

// standsForDelete reports whether a request only replaces an existing key by a short value, as the
// removal of files does. That costs the disk no more than a delete, which always passes.
func standsForDelete(req any) bool {
	t, ok := req.(*pb.TxnRequest)
	if !ok || len(t.Success) != 1 || len(t.Failure) > 0 {
		return false
	}
	put := t.Success[0].GetRequestPut()
	return put != nil && put.Lease == 0 && len(put.Value) <= 1<<10 && slices.ContainsFunc(t.Compare, func(c *pb.Compare) bool {
		return c.Result == pb.Compare_EQUAL && c.Target == pb.Compare_MOD && c.GetModRevision() > 0 && bytes.Equal(c.Key, put.Key)
	})
}

// watchVoter lets the copy of a sole voter refuse writes while that voter's disk is nearly full, until the
// member ends. They would use up the voter's reserve, and the cluster ends with its only voter. The copy
// asks only while writes come or are refused, so an idle pair pays nothing.
func (m *Member) watchVoter() {
	for g := m.guard; wait.Sleep(m.life, sampleEvery); {
		if at := m.samples.last.Load(); !at.learner || at.voters() != 1 {
			g.voterLow.Store(false)
		} else if g.written.Swap(false) || g.voterLow.Load() {
			if _, low, answered := m.askFit(uint64(m.srv.Leader())); answered || m.srv.Leader() == 0 {
				g.voterLow.Store(low)
			}
		}
	}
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
	return problem.Refuse(ErrNoSpace, "space-low", space.DiskRefusal, why,
		disk.Room(dir, nil)+"; deletes are still accepted, and writes resume automatically")
}

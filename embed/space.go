package embed

import (
	"bytes"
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

	voters  atomic.Pointer[lowVoters] // nil while the voters that have room are a majority
	written atomic.Bool               // a write has come since watchDisks last looked
}

// lowVoters are voters with nearly full disks, without which there is no majority.
type lowVoters struct {
	ids  []uint64
	sole bool // the cluster has no other voter
}

func (v *lowVoters) refusal() error {
	if v.sole {
		return problem.Refuse(ErrNoSpace, "leader-space-low", space.DiskRefusal, space.VoterDisk,
			"free space on that machine; see there how much: peer status")
	}
	return problem.Refuse(ErrNoSpace, "leader-space-low", space.DiskRefusal, space.VotersDisks,
		"free space on the voters that lack it; see on any voter which they are: peer status")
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
	least := int64(-1)
	files := int64(disk.Unlimited)
	few := false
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
	switch voters := g.voters.Load(); {
	case g.low.Load():
		return g.tooLittle()
	case voters != nil:
		return voters.refusal()
	case !g.written.Load():
		g.written.Store(true)
	}
	return nil
}

// admit is like refusal for one request, and lets a write that frees space use the reserve. It keeps five
// eighths of the minimum, which by default is still more than the next file of the log takes.
func (g *spaceGuard) admit(r inprocess.Request) error {
	if !r.TakesSpace {
		return nil
	}
	if g.low.Load() && !g.noFiles.Load() && g.free.Load() >= g.min/8*5 && r.Reserve {
		return nil
	}
	if (standsForDelete(r.Message) || (g.voters.Load() != nil && !g.low.Load())) && r.Reserve {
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

// watchDisks tells the other members while this one's disk is nearly full, and follows what they tell, until the
// member ends.
func (m *Member) watchDisks() {
	for g := m.guard; m.life.Err() == nil; wait.Sleep(m.life, sampleEvery) {
		// A voter of an older version does not announce that its disk is nearly full. So a learner beside a single
		// voter polls that voter. It polls only while writes arrive, or while it refuses them because of the voter's
		// disk.
		at := m.samples.last.Load()
		learnerOfPair := at.learner && at.voters() == 1
		if learnerOfPair && (g.written.Swap(false) || g.voters.Load() != nil) {
			voter := uint64(m.srv.Leader())
			if _, low, answered := m.askFit(voter); answered {
				m.notices.set(voter, lowDisk, low)
			}
		}
		m.tell(map[lack]bool{lowDisk: g.low.Load()})
		m.callAbsent()
		m.judgeVoters()
	}
}

func (g *spaceGuard) tooLittle() error {
	dir := ""
	if len(g.dirs) > 0 {
		dir = g.dirs[0]
	}
	why := fmt.Sprintf("%d MiB are free under %s, but the required minimum is %d MiB", g.free.Load()>>20, dir, g.min>>20)
	if g.noFiles.Load() {
		why = fmt.Sprintf("only %d more files can be created on the disk: its inodes are nearly exhausted", g.files.Load())
	}
	return problem.Refuse(ErrNoSpace, "space-low", space.DiskRefusal, why,
		disk.Room(dir, nil)+"; deletes are still accepted, and writes resume automatically")
}

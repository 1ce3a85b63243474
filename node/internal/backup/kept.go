package backup

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/datadir"
)

// retainedCache has the kept data for the status, which does no I/O.
type retainedCache struct {
	list atomic.Pointer[[]datadir.KeptData]

	mu      sync.Mutex
	names   []string
	changed time.Time // when names last changed
}

// remeasurePeriod is for how long new kept data is measured again, since its log and its files arrive after its name.
const remeasurePeriod = 3 * time.Second

func (c *retainedCache) refresh(dir datadir.Dir) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if names := dir.KeptNames(); !slices.Equal(names, c.names) {
		c.names = names
		c.changed = time.Now()
	}
	if time.Since(c.changed) < remeasurePeriod {
		c.list.Store(new(dir.ListKept()))
	}
}

// exists reports whether the last refresh has found any kept data.
func (c *retainedCache) exists() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.names) > 0
}

// Kept returns the data that the node has set aside. It does not block.
func (b *Backup) Kept() []datadir.KeptData {
	if all := b.retained.list.Load(); all != nil {
		return *all
	}
	return nil
}

// updateSpaceProblem shows a problem while the member refuses a copy from the leader. m may be nil.
func (b *Backup) updateSpaceProblem(m *embed.Member) {
	var found *problem.Problem
	if m != nil && m.NeedsRoom() > 0 {
		if why, do := b.Dir.LacksForCopy(datadir.Need{Data: m.NeedsRoom()}); why != "" {
			found = new(rules.Reason{Code: "copy-no-room", Theirs: why, Cure: do}.Problem())
		}
	}
	b.spaceProblem.Store(found)
}

// NoRoom returns the problem of updateSpaceProblem.
func (b *Backup) NoRoom() []problem.Problem {
	if p := b.spaceProblem.Load(); p != nil {
		return []problem.Problem{*p}
	}
	return nil
}

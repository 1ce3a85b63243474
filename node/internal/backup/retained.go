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

// A retainedCache lists the retained data directories (kept-…) for the status, which does no I/O.
type retainedCache struct {
	list atomic.Pointer[[]datadir.RetainedData]

	mu      sync.Mutex
	names   []string
	changed time.Time // when names last changed
}

// remeasurePeriod applies to newly retained data, whose WAL and files arrive after its directory.
const remeasurePeriod = 3 * time.Second

func (c *retainedCache) refresh(dir datadir.Dir) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if names := dir.RetainedNames(); !slices.Equal(names, c.names) {
		c.names = names
		c.changed = time.Now()
	}
	if time.Since(c.changed) < remeasurePeriod {
		c.list.Store(new(dir.ListRetained()))
	}
}

// exists reports whether the last refresh found any retained data.
func (c *retainedCache) exists() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.names) > 0
}

// Retained lists the retained data. It does not block.
func (b *Backup) Retained() []datadir.RetainedData {
	if all := b.retained.list.Load(); all != nil {
		return *all
	}
	return nil
}

// updateSpaceProblem records a problem while the member lacks the space for a raft snapshot. m may be nil.
func (b *Backup) updateSpaceProblem(m *embed.Member) {
	var found *problem.Problem
	if m != nil && m.SpaceNeeded() > 0 {
		b.Dir.ReclaimReplaced(m.SpaceNeeded())
		if why, do := b.Dir.CheckSpaceForReplica(datadir.SpaceNeeded{Data: m.SpaceNeeded()}); why != "" {
			found = new(rules.Reason{Code: "copy-no-room", Theirs: why, Cure: do}.Problem())
		}
	}
	b.spaceProblem.Store(found)
}

// SpaceProblems returns the result of updateSpaceProblem.
func (b *Backup) SpaceProblems() []problem.Problem {
	if p := b.spaceProblem.Load(); p != nil {
		return []problem.Problem{*p}
	}
	return nil
}

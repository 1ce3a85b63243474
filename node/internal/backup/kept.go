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

// keptList has the kept data for the status, which does no I/O.
type keptList struct {
	shown atomic.Pointer[[]datadir.KeptData]

	mu      sync.Mutex
	names   []string
	changed time.Time // when names last changed
}

// keptSettles is for how long new kept data is measured again, since its log and its files arrive after its name.
const keptSettles = 3 * time.Second

func (l *keptList) refresh(dir datadir.Dir) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if names := dir.KeptNames(); !slices.Equal(names, l.names) {
		l.names = names
		l.changed = time.Now()
	}
	if time.Since(l.changed) < keptSettles {
		l.shown.Store(new(dir.ListKept()))
	}
}

// exists reports whether the last refresh has found any kept data.
func (l *keptList) exists() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.names) > 0
}

// Kept returns the data that the node has set aside. It does not block.
func (n *Backup) Kept() []datadir.KeptData {
	if all := n.kept.shown.Load(); all != nil {
		return *all
	}
	return nil
}

// findNoRoom shows a problem while the member refuses a copy from the leader. m may be nil.
func (n *Backup) findNoRoom(m *embed.Member) {
	var found *problem.Problem
	if m != nil && m.NeedsRoom() > 0 {
		if why, do := n.Dir.LacksForCopy(datadir.Need{Data: m.NeedsRoom()}); why != "" {
			found = new(rules.Reason{Code: "copy-no-room", Theirs: why, Cure: do}.Problem())
		}
	}
	n.noRoom.Store(found)
}

// NoRoom returns the problem of findNoRoom.
func (n *Backup) NoRoom() []problem.Problem {
	if p := n.noRoom.Load(); p != nil {
		return []problem.Problem{*p}
	}
	return nil
}

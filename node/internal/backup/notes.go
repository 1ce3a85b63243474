package backup

import (
	"context"
	"fmt"
	"path/filepath"
	"time"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/wait"
)

// A take-over loses what the lost machines had and this one lacks. This file keeps the facts by which a
// person can judge that loss: before the take-over on the machine that is left, and afterwards on a lost
// machine that returns.

// WatchData keeps the notes beside the member's data up to date, until ctx ends.
func (n *Backup) WatchData(ctx context.Context) {
	if n.Temporary {
		return
	}
	t := time.NewTicker(time.Second)
	defer t.Stop()
	var checked *embed.Member
	var noted int64
	for {
		m, exchanged := n.Runner.Current()
		if m != checked {
			checked = nil // free the former member's memory before the next member loads its data
		}
		n.kept.refresh(n.Dir)
		// A node can set data aside without ever starting a member, so this does not depend on m.
		if n.kept.exists() || n.unshared.Load() != nil {
			n.findUnshared()
		}
		n.findNoRoom(m)
		var ready <-chan struct{}
		switch {
		case m == nil || wait.Closed(m.Done()): // a dead member may never answer
		case !n.CaughtUp(m):
			ready = n.Runner.Ready()
		case m != checked:
			checked = m
			noted, _ = n.Dir.LastWrite()
			n.Dir.ForgetUnshared()
			n.setForeignAside(ctx, m)
		case n.Cluster() != nil && m.Revision() != noted:
			noted = m.Revision()
			_ = n.Dir.NoteWrite(noted, time.Now()) // without it, a take-over names an earlier time
		}
		select {
		case <-ctx.Done():
			return
		case <-exchanged:
		case <-ready:
		case <-t.C:
		}
	}
}

// findUnshared shows a problem for as long as the node keeps data that it gave up without a person's choice,
// and that has changes which no other machine has.
func (n *Backup) findUnshared() {
	kept, entries := n.Dir.Unshared()
	if kept == "" {
		n.unshared.Store(nil)
		return
	}
	n.unshared.Store(&problem.Problem{Code: "changes-set-aside", What: "this machine had changes that the cluster lacks, and has retained them",
		Why: fmt.Sprintf("another machine took over with a replica that lacked up to %d of this machine's last writes; they are in %s", entries, filepath.Join(n.Dir.Path, kept)),
		Do:  `read them as "Most machines are lost for good" in docs/operations.md says; then, or if they are not needed: peer snapshot rm ` + problem.Word(kept)})
}

//go:build linux && amd64

package site

import (
	"context"
	"fmt"
	"path/filepath"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/node"
)

// keptCopies is small, so that a run of some minutes deletes copies.
const keptCopies = 1

// copyToShare returns the CopySnapshot of a new process. It records each copy that the product calls done.
func (s *site) copyToShare() func(context.Context, node.SnapshotInfo) error {
	into := node.CopyInto(s.Share, keptCopies)
	return func(ctx context.Context, in node.SnapshotInfo) error {
		err := into(ctx, in)
		if err == nil {
			s.result.Counts["snapshots copied"]++
			s.rec.Note(history.Op{Kind: judge.BackupWritten, Item: in.Name, N: in.Revision, Live: in.Saved})
		}
		return err
	}
}

// readShare records the copies that a person finds at the end.
func (s *site) readShare() {
	paths, _ := filepath.Glob(s.Share + "/*.db")
	for _, path := range paths {
		in, err := node.CheckSnapshot(path)
		o := history.Op{Kind: judge.BackupFound, Item: filepath.Base(path), N: in.Revision, Result: history.OK}
		if err != nil {
			o.Result, o.Error = history.No, fmt.Sprint(err)
		}
		s.rec.Note(o)
	}
}

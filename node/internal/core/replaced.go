package core

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/disk"
	"github.com/quorate/quorate/node/internal/diagnosis"
)

// retainReplacedData saves m's data before a raft snapshot of size bytes replaces it. The leader could not rule out a
// fork. That is normal after a long absence, so it is no problem, and the member catches up even if this fails.
func (c *Core) retainReplacedData(ctx context.Context, m *embed.Member, size int64) {
	path, err := c.saveReplaced(ctx, m, size)
	if err == nil {
		c.Log.Info("retained this member's data, since the leader cannot verify that its raft snapshot has all of it", "path", path)
	} else if ctx.Err() == nil {
		c.Log.Warn("accepting a raft snapshot without retaining this member's data", "err", err)
	}
}

func (c *Core) saveReplaced(ctx context.Context, m *embed.Member, size int64) (path string, err error) {
	tmp, err := c.Dir.Scratch()
	if err != nil {
		return "", err
	}
	tmp.Close()
	os.Remove(tmp.Name()) // only its name is needed
	need := m.Status().DBInUse + size + 2*diagnosis.MinFreeBytes
	if free, err := disk.FreeSpace(c.Dir.Snapshots()); err == nil && free.Bytes < need {
		return "", fmt.Errorf("%d MiB are free, and both need %d MiB", free.Bytes>>20, need>>20)
	}
	facts, err := m.SaveSnapshotNow(ctx, tmp.Name())
	if err != nil {
		return "", err
	}
	defer os.Remove(tmp.Name())
	return c.Dir.InstallReplaced(tmp.Name(), facts.Revision, time.Now())
}

package embed

import (
	"context"
	"fmt"
	"time"

	"go.etcd.io/etcd/server/v3/storage/schema"

	"github.com/quorate/quorate/embed/memberdir"
	"github.com/quorate/quorate/internal/problem"
)

// Refound founds a new cluster on the database in c.Dir, with the member that c describes as its
// only member; see [memberdir.NewCluster].
func Refound(c Config, log string, at int64) (clusterID, memberID uint64, err error) {
	c = c.withDefaults()
	return memberdir.NewCluster(c.Dir, memberdir.Founder{Name: c.Name, PeerURL: c.PeerURL, Token: c.Token}, log, at)
}

// TakeRetained imports the retained data directory kept into the new directory dir, for [Refound]; see
// [memberdir.ImportRetained]. A temporary member without a network replays its WAL.
func TakeRetained(ctx context.Context, dir string, retained memberdir.Retained) error {
	return memberdir.ImportRetained(ctx, dir, retained, func(quota int64, end uint64) error {
		return replayWAL(ctx, Config{Name: "kept", Dir: dir, QuotaBytes: quota, MinFreeBytes: -1, Tick: virtualTick}.withDefaults(), end)
	})
}

// replayStallTimeout is how long a WAL replay may make no progress.
const replayStallTimeout = time.Minute

// replayWAL starts a member without a network, and waits until it has applied its WAL up to the index end.
func replayWAL(ctx context.Context, c Config, end uint64) error {
	m := newMember(c)
	started := make(chan error, 1)
	go func() { // fatalHook may park this goroutine
		defer func() {
			if p := recover(); p != nil {
				started <- m.startPanicError(p)
			}
		}()
		started <- m.startVirtual()
	}()
	select {
	case err := <-started:
		if err != nil {
			return err
		}
	case <-m.fatal.fired:
		return m.fatal.err
	}
	defer m.Stop(context.WithoutCancel(ctx))
	// etcd counts only what it applies after its start. If the log ends at a raft snapshot, that is nothing.
	stored, _ := schema.ReadConsistentIndex(m.srv.Backend().ReadTx())
	for lastProgress, previous := time.Now(), uint64(0); ; {
		applied := max(stored, m.Status().Applied)
		if applied >= end {
			break
		}
		if applied > previous {
			lastProgress, previous = time.Now(), applied
		}
		select {
		case <-m.Done():
			return m.Err()
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(time.Millisecond):
		}
		if time.Since(lastProgress) > replayStallTimeout {
			return problem.Refuse(ErrFatal, "kept-unplayed", "the WAL of the old data directory was not replayed to its end",
				fmt.Sprintf("the replay reached entry %d of %d, and then made no progress for %v", applied, end, replayStallTimeout),
				"check whether the disk and the CPUs are busy (iostat, top), then try again; if the replay stops at the same entry, restore a snapshot")
		}
	}
	return m.Stop(ctx)
}

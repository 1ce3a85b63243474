package etcdfile

import (
	"context"
	"fmt"
	"math"
	"time"

	bolt "go.etcd.io/bbolt"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/auth"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3alarm"
	"go.etcd.io/etcd/server/v3/etcdserver/apply"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"google.golang.org/protobuf/proto"
)

// A WAL is often ahead of its database. After a kill, the last acknowledged writes are only in the WAL, and its commit
// index lags too. A leader that is stopped last has also logged writes that no quorum could commit any more. The two
// kinds look alike, so all are applied. That is safe for the second kind: its clients got no response, so they must
// allow for both outcomes.
//
// Before 3.5, the database also counts too few entries as applied: only those up to its last change of a key.
// Applying the others again changes nothing, and those versions do the same at each start.

// decodeWrites returns the requests among the entries that can change keys or leases, or decide whether others do.
func decodeWrites(entries []*raftpb.Entry) (requests []*pb.InternalRaftRequest, err error) {
	usersChanged := false
	for _, e := range entries {
		r := &pb.InternalRaftRequest{}
		if e.GetType() != raftpb.EntryNormal || proto.Unmarshal(e.Data, r) != nil || r.Header == nil { // only the v3 API writes a header
			continue
		}
		switch {
		case r.AuthEnable != nil, r.AuthDisable != nil, r.AuthUserAdd != nil,
			r.AuthUserDelete != nil, r.AuthUserChangePassword != nil, r.AuthUserGrantRole != nil,
			r.AuthUserRevokeRole != nil, r.AuthRoleAdd != nil, r.AuthRoleDelete != nil,
			r.AuthRoleGrantPermission != nil, r.AuthRoleRevokePermission != nil:
			usersChanged = true
		case usersChanged && (r.Put != nil || r.DeleteRange != nil || r.Txn != nil):
			// Old versions do not record whether that change is in the database.
			return nil, refuse("import-log", "etcd's WAL has a write that its database may lack",
				"users or roles were changed just before, so it is unknown whether the write was allowed",
				"start all members of that etcd, put any key, and stop them again")
		case r.Put != nil, r.DeleteRange != nil, r.Txn != nil, r.LeaseGrant != nil, r.LeaseRevoke != nil, r.Compaction != nil,
			r.Alarm != nil && r.Alarm.Action != pb.AlarmRequest_GET:
			requests = append(requests, r)
		}
	}
	return requests, nil
}

// replay copies a database to path, and applies the requests there. etcd's own code applies them, so a request
// that was refused for lack of a permission, a lease or space is refused again.
func replay(ctx context.Context, from *bolt.Tx, path string, requests []*pb.InternalRaftRequest) (err error) {
	if err := from.CopyFile(path, 0o600); err != nil {
		return err
	}
	defer func() {
		if p := recover(); p != nil { // etcd reports corruption, and errors of the disk, through its logger
			err = refuse("import-damaged", "the end of etcd's WAL cannot be applied to its database", fmt.Sprint(p),
				"if the node's own disk has free space and works, that database is corrupt: import the directory of another member, or a snapshot")
		}
	}()
	lg := zap.New(zapcore.NewNopCore(), zap.WithFatalHook(zapcore.WriteThenPanic))
	cfg := backend.DefaultBackendConfig(lg)
	cfg.Path = path
	cfg.UnsafeNoFsync = true
	cfg.MmapSize = uint64(from.Size())
	cfg.BatchInterval = math.MaxInt64 // it commits on this goroutine
	be := backend.New(cfg)
	cluster := membership.NewCluster(lg)
	leases := lease.NewLessor(lg, be, cluster, lease.LessorConfig{})
	defer leases.Stop()
	store := mvcc.NewStore(lg, be, leases, mvcc.StoreConfig{})
	tokens, err := auth.NewTokenProvider(lg, "", nil, 0)
	if err != nil {
		return err
	}
	alarms, err := v3alarm.NewAlarmStore(lg, schema.NewAlarmBackend(lg, be))
	if err != nil {
		return err
	}
	applier := apply.NewUberApplier(apply.ApplierOptions{
		Logger: lg, KV: store, AlarmStore: alarms, AuthStore: auth.NewAuthStore(lg, schema.NewAuthBackend(lg, be), tokens, 0), Lessor: leases,
		Cluster: cluster, RaftStatus: noRaft{}, Backend: be, QuotaBackendBytesCfg: -1, WarningApplyDuration: time.Hour,
	})
	for _, r := range requests {
		if ctx.Err() == nil {
			applier.Apply(&apply.InternalRaftRequestWrapper{InternalRaftRequest: r}, membership.ApplyBoth)
		}
	}
	store.Close()
	if err := be.Close(); err != nil {
		return err
	}
	return context.Cause(ctx)
}

// noRaft fills the headers of responses that nobody reads.
type noRaft struct{}

func (noRaft) MemberID() types.ID     { return 0 }
func (noRaft) Leader() types.ID       { return 0 }
func (noRaft) CommittedIndex() uint64 { return 0 }
func (noRaft) AppliedIndex() uint64   { return 0 }
func (noRaft) Term() uint64           { return 0 }

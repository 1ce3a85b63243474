package inprocess

import (
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

// While the alarm for damaged data stands, etcd appends each write to the log and only then refuses it. Callers try
// again, so the log grows quickly. An absent member would soon need a copy of the leader's database, and that copy could
// replace the only correct data. So the member refuses these writes before they reach the log.

// Corrupt reports whether the alarm for damaged data stands on this member. It sees a new alarm only once SawCorrupt is
// set, but sees the end of an alarm at once.
func (g *quotaGate) Corrupt() bool {
	return g.SawCorrupt.Load() && slices.ContainsFunc(g.Srv.Load().Alarms(), func(a *pb.AlarmMember) bool {
		return a.Alarm == pb.AlarmType_CORRUPT
	})
}

// checkCorrupt refuses a write while the alarm for damaged data stands.
func (g *quotaGate) checkCorrupt(ctx context.Context, req Request) error {
	if req.permits == 0 || !g.Corrupt() {
		return nil
	}
	// The leader may have lifted the alarm already, so the member catches up first. If it cannot, the last known
	// state counts.
	_ = g.Srv.Load().LinearizableReadNotify(ctx)
	if err := ctx.Err(); err != nil {
		return err
	}
	if g.Corrupt() {
		return rpctypes.ErrGRPCCorrupt
	}
	return nil
}

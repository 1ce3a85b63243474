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
// set, but sees the end of an alarm at once. It blocks while etcd applies a change of the alarms.
func (g *quotaGate) Corrupt() bool {
	return g.SawCorrupt.Load() && slices.ContainsFunc(g.Srv.Load().Alarms(), func(a *pb.AlarmMember) bool {
		return a.Alarm == pb.AlarmType_CORRUPT
	})
}

// checkCorrupt refuses a write while the alarm for damaged data stands.
func (g *quotaGate) checkCorrupt(ctx context.Context, req Request) error {
	if req.permits == 0 || !g.SawCorrupt.Load() {
		return nil
	}
	// The leader may have lifted the alarm already, so the member catches up first. If it cannot, the last sample
	// counts.
	s := g.Srv.Load()
	bounded, cancel := context.WithTimeout(ctx, s.Cfg.ReqTimeout())
	defer cancel()
	caughtUp := s.LinearizableReadNotify(bounded) == nil
	if err := ctx.Err(); err != nil {
		return err
	}
	if !caughtUp || g.Corrupt() {
		return rpctypes.ErrGRPCCorrupt
	}
	return nil
}

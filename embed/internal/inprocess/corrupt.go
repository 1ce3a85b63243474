package inprocess

import (
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

// While the CORRUPT alarm is active, etcd appends each write to the log and only then rejects it. Callers retry, so the
// log grows quickly. An absent member would soon need a raft snapshot, which could overwrite the only correct data. So
// the member rejects these writes before they reach the log.

// Corrupt reports whether the CORRUPT alarm is active on this member. It sees a new alarm only once SawCorrupt is set,
// but a disarmed one at once. It blocks while etcd applies an alarm change.
func (g *quotaGate) Corrupt() bool {
	return g.SawCorrupt.Load() && slices.ContainsFunc(g.Srv.Load().Alarms(), func(a *pb.AlarmMember) bool {
		return a.Alarm == pb.AlarmType_CORRUPT
	})
}

// checkCorrupt rejects a write while the CORRUPT alarm is active.
func (g *quotaGate) checkCorrupt(ctx context.Context, req Request) error {
	if req.permits == 0 || !g.SawCorrupt.Load() {
		return nil
	}
	// The alarm may have been disarmed already, so the member catches up first. If it cannot, the last sample counts.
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

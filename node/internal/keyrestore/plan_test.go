package keyrestore

import (
	"maps"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

func within(key string, from, end []byte) bool {
	return (len(end) == 0 && key == string(from)) || (len(end) > 0 && keyRange{string(from), string(end)}.contains(key))
}

// holds evaluates a condition as etcd does.
func holds(c *pb.Compare, keys map[string]*mvccpb.KeyValue) bool {
	wantsLease, empty := c.Result == pb.Compare_NOT_EQUAL, true
	for key, kv := range keys {
		if !within(key, c.Key, c.RangeEnd) {
			continue
		}
		empty = false
		if (c.Target == pb.Compare_LEASE && (kv.Lease != 0) != wantsLease) || (c.Target == pb.Compare_MOD && kv.ModRevision >= c.GetModRevision()) {
			return false
		}
	}
	return !empty || !wantsLease
}

// apply executes the plan with etcd's transaction semantics. It reports whether the conditions held.
func apply(t *testing.T, p plan, keys map[string]*mvccpb.KeyValue) bool {
	for _, c := range p.conds {
		if !holds(c, keys) {
			return false
		}
	}
	var ops []*pb.RequestOp
	for _, op := range p.ops {
		if txn := op.GetRequestTxn(); txn == nil {
			ops = append(ops, op)
		} else if holds(txn.Compare[0], keys) {
			ops = append(ops, txn.Success...)
		}
	}
	p.ops = ops
	put := map[string]bool{}
	for _, op := range p.ops {
		if r := op.GetRequestPut(); r != nil {
			keys[string(r.Key)], put[string(r.Key)] = &mvccpb.KeyValue{Value: r.Value}, true
		}
	}
	for _, op := range p.ops {
		if r := op.GetRequestDeleteRange(); r != nil {
			maps.DeleteFunc(keys, func(key string, _ *mvccpb.KeyValue) bool {
				if within(key, r.Key, r.RangeEnd) && put[key] {
					t.Fatalf("%q is put and deleted", key)
				}
				return within(key, r.Key, r.RangeEnd)
			})
		}
	}
	return true
}

// Each snapshot, each store, and each write between the read and the transaction, over keys at the
// edges of the ranges.
func TestPlanInvariants(t *testing.T) {
	checkPlans(t, []string{"\x00", "\x00\x00", "/quorate/v1/lock/x", "/quorate0"})
	checkPlans(t, []string{"t/", "t/\x00", "t/x", "t0"})
}

func checkPlans(t *testing.T, names []string) {
	states := []*mvccpb.KeyValue{
		nil,
		{Value: []byte("old"), ModRevision: 1},
		{Value: []byte("new"), ModRevision: 1},
		{Value: []byte("new"), ModRevision: 1, Lease: 7},
	}
	for wanted := range 1 << len(names) {
		for stored := range 1 << (2 * len(names)) {
			want, current := map[string]string{}, view{revision: 1, ranges: plainRanges, keys: map[string]*mvccpb.KeyValue{}}
			for i, key := range names {
				if wanted>>i&1 == 1 && IsRestorable(key) {
					want[key] = "old"
				}
				if kv := states[stored>>(2*i)&3]; kv != nil {
					current.keys[key] = kv
				}
			}
			for rank, planner := range planners {
				p, all := planner(want, current), rank > 0
				for write := range 2*len(names) + 1 {
					before, lease := maps.Clone(current.keys), int64(write%2)
					if write < 2*len(names) {
						if was := before[names[write/2]]; was.GetLease() != 0 {
							continue // Run's second read detects that such a key was detached from its lease
						}
						before[names[write/2]] = &mvccpb.KeyValue{Value: []byte("late"), ModRevision: 2, Lease: lease}
					}
					after := maps.Clone(before)
					if !apply(t, p, after) {
						if write == 2*len(names) || (lease == 0 && rank == 1 && len(tablesWithLeases(current)) == 0) {
							t.Fatalf("want %q, store %v, write %d: refused without need", want, current.keys, write)
						}
						continue
					}
					for _, key := range names {
						stays := !isPlain(key) || before[key].GetLease() != 0
						if (stays && after[key] != before[key]) || (!stays && string(after[key].GetValue()) != want[key]) {
							t.Fatalf("want %q, store %v, write %d, all %v: %q is %v", want, current.keys, write, all, key, after[key])
						}
					}
				}
			}
		}
	}
}

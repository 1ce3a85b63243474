package keyrestore

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/proto"

	"github.com/quorate/quorate/internal/settingform"
	"github.com/quorate/quorate/internal/tableform"
	"github.com/quorate/quorate/recipes"
)

// Limits of the transaction. On a slow disk, a larger raft entry can cause a new election.
const (
	MaxKeys  = 50_000
	MaxBytes = 8 << 20
)

const (
	triesPerPlanner = 5 // see planners
	maxTries        = 20
	pageSize        = 5_000
	proposalTimeout = 15 * time.Second // after this time a proposal counts as lost
)

// planners are in the order in which Run tries them. Each tolerates more concurrent writes than the one before it, and
// needs a larger transaction.
var planners = []func(map[string]string, view) plan{planChanges, planAll, planAllAmidLeases}

// outcomeKey is written by each try, and records whether the try succeeded. Each try requires that the key
// still has the revision that was read before. So only one write can follow that revision, and an
// abandoned try cannot take effect later.
const outcomeKey = "/quorate/v1/sys/restore"

var (
	// ErrTooLarge means that the transaction would exceed MaxKeys or MaxBytes.
	ErrTooLarge = errors.New("too much differs for one transaction")
	// ErrBusy means that each try conflicted with other writes.
	ErrBusy = errors.New("too many conflicting writes")
)

// A Store is a running cluster.
type Store struct {
	Client    *clientv3.Client
	Propose   func(context.Context, *pb.TxnRequest) error // see embed.Member.Propose
	FreeBytes int64                                       // bytes that may be written
	By        string                                      // who writes the versions of settings

	// RollBackRows restores the rows of tables too. That splits transactions, since their jobs, messages and rows with
	// a TTL stay. Without it, rows that differ cause a RowsError.
	RollBackRows bool

	Only *Selection // if not nil, the snapshot must have only the keys that it needs
	Undo bool       // the snapshot is the state before an earlier restore

	Leased       map[string]bool // the keys that had a lease in the snapshot
	ScanSnapshot Scan            // DryRun needs it if Only names rows

	committed bool // a transaction has taken effect, so rows that differ are newer than the restore
}

// A Result counts what differs, or what was rolled back.
type Result struct {
	Keys, Settings int
	List           []Change // all of them, deletions first
	Changes        string   // the first names, for display
	UnnamedRows    []string // of DryRun: the tables in which rows differ that Only does not name
	Skipped        string   // for display, the keys that stay because only the snapshot or only the store has them on a lease
	Revision       int64    // of the first transaction that took effect; 0 if none did
}

func (p plan) result(revision int64) Result {
	list, text := p.listChanges()
	return Result{Keys: len(p.keys), Settings: len(p.settings), List: list, Changes: text, Skipped: quoteNames(p.skipped), Revision: revision}
}

// DryRun reports what Run would roll back, and rejects what Run would reject.
func (s Store) DryRun(ctx context.Context, want map[string]string) (Result, error) {
	current, err := s.read(ctx, 0)
	if err == nil && s.Only != nil {
		err = cmp.Or(s.checkLeases(want, current), s.Only.checkExists(want, current, s.Undo))
	}
	if err != nil {
		return Result{}, err
	}
	p, err := s.plan(want, current, planChanges)
	res := p.result(0)
	rows, rowsDiffer := errors.AsType[*RowsError](err)
	switch {
	case s.Only == nil:
	case rowsDiffer:
		rows.Unnamed, _ = s.findUnnamedRows(ctx, want, current) // the refusal stands in any case
	case err == nil:
		res.UnnamedRows, err = s.findUnnamedRows(ctx, want, current)
	}
	return res, err
}

// Run makes the store equal to want, which has only restorable keys. It returns nil once it has
// read a revision at which the store was equal to want. The result is valid even with an error. The error
// wraps recipes.ErrUnknownOutcome if a transaction may still take effect.
func (s Store) Run(ctx context.Context, want map[string]string) (res Result, err error) {
	for try := range maxTries {
		current, err := s.read(ctx, 0)
		if err != nil {
			return res, err
		}
		var p plan
		for _, planner := range slices.Backward(planners[:min(1+try/triesPerPlanner, len(planners))]) {
			if p, err = s.plan(want, current, planner); !errors.Is(err, ErrTooLarge) {
				break
			}
		}
		if err != nil || p.countChanges() == 0 {
			return res, err
		}
		rev, err := s.commit(ctx, p)
		if err != nil {
			return res, err
		}
		if rev == 0 {
			continue
		}
		if res.Revision == 0 {
			res = p.result(rev)
		}
		s.committed = true
		// The conditions do not detect a key that was deleted meanwhile, so read the store again.
		after, err := s.read(ctx, rev)
		if errors.Is(err, rpctypes.ErrCompacted) {
			continue
		} else if err != nil {
			return res, err
		}
		if p, err = s.plan(want, after, planChanges); err != nil || p.countChanges() == 0 {
			return res, err
		}
	}
	return res, ErrBusy
}

func (s Store) plan(want map[string]string, current view, planner func(map[string]string, view) plan) (plan, error) {
	if !s.committed {
		if err := cmp.Or(s.checkLeases(want, current), checkNamespaces(want, current)); err != nil {
			return plan{}, err
		}
	}
	tables, namespaced := findDirs(want, current, recordedTable), findDirs(want, current, recipesDirOf)
	if len(namespaced) > 0 {
		want, current = spareDirs(want, current, namespaced)
	}
	var differing []string
	if len(tables) > 0 && !s.RollBackRows {
		if !s.committed {
			differing = differingTables(want, current, tables)
		}
		want, current = spareDirs(want, current, tables) // even if none differ: they may be written before the plan is
	}
	current, skipped := s.spareLeased(want, current, tables)
	p := planner(want, current)
	p.skipped = skipped
	if !s.RollBackRows {
		records := s.Only.recordRanges()
		for dir := range namespaced {
			records = append(records, prefixRange(strings.TrimSuffix(dir, recipesDir)+tableform.RecordRoot))
		}
		for _, r := range records {
			p.conds = append(p.conds, cmpUnwrittenSince(r, current.revision)) // the plan does not spare a new table
		}
	}
	if err := p.addSettings(want, current, settingform.Header{At: time.Now().UTC().Truncate(time.Second), By: s.By, Write: rand.Text()}); err != nil {
		return p, err
	}
	switch size := proto.Size(&pb.TxnRequest{Compare: p.conds, Success: p.ops}); {
	case len(differing) > 0:
		_, others := p.listChanges()
		return plan{}, &RowsError{Tables: differing, Others: others}
	case p.countChanges() > MaxKeys || len(p.ops) > 3*MaxKeys || size > MaxBytes:
		return p, fmt.Errorf("%w: %d keys with %.1f MiB, and the limits are %d and %d MiB", ErrTooLarge,
			p.countChanges(), float64(size)/(1<<20), MaxKeys, MaxBytes>>20)
	case int64(size) > s.FreeBytes:
		return p, rpctypes.ErrNoSpace
	}
	return p, nil
}

// read reads the store at a revision; 0 means the current revision.
func (s Store) read(ctx context.Context, rev int64) (view, error) {
	v := view{revision: rev, keys: map[string]*mvccpb.KeyValue{}, ranges: s.Only.plainRanges()}
	for _, in := range slices.Concat(s.Only.recordRanges(), s.Only.settingRanges(), v.ranges) {
		for from, more := in.from, true; more; {
			r, err := s.Client.Get(ctx, from, clientv3.WithRange(in.end), clientv3.WithRev(v.revision), clientv3.WithLimit(pageSize))
			if err != nil {
				return v, fmt.Errorf("read the store: %w", err)
			}
			if v.revision == 0 {
				v.revision = r.Header.Revision
			}
			for _, kv := range r.Kvs {
				v.keys[string(kv.Key)] = kv
				from = string(kv.Key) + "\x00"
			}
			more = r.More
		}
	}
	return v, nil
}

// commit sends a plan, and returns the revision at which it took effect; 0 if it did not, and never will.
func (s Store) commit(ctx context.Context, p plan) (int64, error) {
	r, err := s.Client.Get(ctx, outcomeKey)
	if err != nil {
		return 0, fmt.Errorf("read the store: %w", err)
	}
	var before int64
	if len(r.Kvs) > 0 {
		before = r.Kvs[0].ModRevision
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	outcomes := s.Client.Watch(ctx, outcomeKey, clientv3.WithRev(r.Header.Revision+1))
	id := rand.Text()
	inner := &pb.TxnRequest{Compare: p.conds, Success: append(p.ops, putOp(outcomeKey, id)), Failure: []*pb.RequestOp{putOp(outcomeKey, "")}}
	outer := &pb.TxnRequest{
		Compare: []*pb.Compare{cmpModRevision(outcomeKey, before)},
		Success: []*pb.RequestOp{txnOp(inner)},
	}
	if err := s.Propose(ctx, outer); err != nil {
		return 0, err
	}
	for {
		select {
		case w, open := <-outcomes:
			if !open || w.Err() != nil {
				return 0, errors.Join(recipes.ErrUnknownOutcome, w.Err(), context.Cause(ctx))
			}
			if len(w.Events) == 0 {
				continue
			}
			if kv := w.Events[0].Kv; string(kv.Value) == id {
				return kv.ModRevision, nil
			}
			return 0, nil
		case <-time.After(proposalTimeout):
			// Raft may drop a proposal when its leader changes. This write decides the outcome: either
			// the proposal was applied before it, or the proposal can no longer succeed.
			_, err := s.Client.Txn(ctx).If(clientv3.Compare(clientv3.ModRevision(outcomeKey), "=", before)).Then(clientv3.OpPut(outcomeKey, "")).Commit()
			if errors.Is(err, rpctypes.ErrNoSpace) {
				return 0, errors.Join(recipes.ErrUnknownOutcome, err)
			}
		}
	}
}

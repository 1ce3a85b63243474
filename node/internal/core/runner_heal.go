package core

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/embed/memberdir"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/env"
)

// These interfaces let the driver compare the member's WAL and data with its peers', and heal it.

// A walReader describes a WAL, as [embed.Member.History] does.
type walReader func(at []uint64) (memberdir.Directory, bool)

func (r *Runner) setWALReader(reader walReader) { r.walReader.Store(&reader) }

// preserveHistory keeps the committed entries visible to peers until a starting member has replayed its WAL. It reports
// the last index as unknown meanwhile, since a stale one would look like lost entries. Call started with the new
// member.
func (r *Runner) preserveHistory() (started func(*embed.Member)) {
	var before memberdir.Directory
	var known bool
	if read := r.walReader.Load(); read != nil {
		before, known = (*read)(nil)
	}
	if torn := before.Applied.Index > before.LastIndex; !torn { // no member starts on a torn WAL
		before.LastIndex = math.MaxUint64
		before.Last = memberdir.Mark{}
		before.Applied = memberdir.Mark{}
	}
	r.setWALReader(func([]uint64) (memberdir.Directory, bool) { return before, known })
	return func(m *embed.Member) {
		r.setWALReader(func(at []uint64) (memberdir.Directory, bool) {
			d, ok := m.History(at)
			sameMember := d.MemberID == before.MemberID && d.ClusterID == before.ClusterID
			if known && sameMember && d.Committed < before.Committed {
				d.Committed = before.Committed
				d.Members = before.Members
				d.Marks = append(d.Marks, before.Marks...)
			}
			return d, ok
		})
	}
}

// offlineWALReader returns a reader for the WAL of a stopped member.
func offlineWALReader(d memberdir.Directory) walReader {
	all := d.Marks
	return func(at []uint64) (memberdir.Directory, bool) {
		d := d
		d.Marks = append(all.Brief(), all.At(at)...)
		return d, d.Log && !d.Unborn
	}
}

// History implements [bootstrap.Member].
func (r *Runner) History(at []uint64) *rules.History {
	read := r.walReader.Load()
	if read == nil {
		return nil
	}
	d, ok := (*read)(at)
	if !ok {
		return nil
	}
	log := &rules.History{Cluster: rules.RaftID(d.ClusterID), Member: rules.RaftID(d.MemberID), End: d.LastIndex, Committed: d.Committed,
		Last: rules.Mark(d.Last), Applied: rules.Mark(d.Applied)}
	for _, m := range d.Members {
		if !m.Learner {
			log.Voters = append(log.Voters, rules.RaftID(m.ID))
		}
	}
	for _, m := range d.Marks {
		log.Marks = append(log.Marks, rules.Mark(m))
	}
	return log
}

// Find implements [bootstrap.Member].
func (r *Runner) Find(indexes []uint64) (found []rules.Mark, err error) {
	marks, err := memberdir.FindMarks(memberdir.Dir{Data: r.core.Dir.Member(), Log: r.core.Dir.WAL}.WAL(), indexes)
	for _, m := range marks {
		found = append(found, rules.Mark(m))
	}
	return found, err
}

// salvage fills in data from the database, if only the WAL is corrupt.
func (r *Runner) salvage(data *bootstrap.MemberData) {
	remains, err := memberdir.Retained{Dir: r.core.Dir.Member(), Log: r.core.Dir.ExternalWAL()}.Salvage()
	if remains == nil {
		r.core.Log.Debug("the corruption is not limited to the WAL", "err", err)
		return
	}
	salvaged := env.MemberData(memberdir.Directory{LastIndex: remains.Index, LastTerm: remains.Term, Members: remains.Members})
	data.WALCorrupt = true
	data.End = salvaged.End
	data.List = salvaged.List
}

// checkDatabase detects an empty or missing database beside a WAL. Starting the member would too, but by then the node
// has advertised its WAL, and a peer that took over may have stopped because of it.
//
// A former member is not checked: it may have crashed while moving its data aside.
func (r *Runner) checkDatabase(d memberdir.Directory) error {
	s := r.savedState.Load()
	inCluster := s != nil && s.Member && len(s.Peers) > 0
	onlyLog := d.Log && !d.Unborn && len(d.Members) == 0
	if !inCluster || !onlyLog {
		return nil
	}
	_, err := memberdir.Inspect(memberdir.Dir{Data: r.core.Dir.Member(), Log: r.core.Dir.WAL}, memberdir.Owner{Name: s.ID})
	if errors.Is(err, embed.ErrDamaged) {
		return err
	}
	return nil
}

// survivesCorruption reports whether the node keeps running after err, to heal or to report which machine has the data.
// A missing file is not corruption: its disk may just not be mounted.
func (c *Core) survivesCorruption(err error) bool {
	cfg := c.Config()
	cannotHeal := cfg.NoHeal || len(cfg.Join) == 0
	if !errors.Is(err, embed.ErrDamaged) || errors.Is(err, embed.ErrRestartProcess) || cannotHeal {
		return false
	}
	if m := c.Member(); m != nil && strings.Contains(err.Error(), "tocommit") && isOneOfTwoVoters(m) {
		return false // the other voter has the lost entries, and sends them once this process has restarted
	}
	s := c.Runner.savedState.Load()
	if s != nil && c.Member() == nil && env.SalvageSoleMember(c.Dir, *s) != nil {
		return false // no other member can heal it or be declared lost, so the error names the restore that works
	}
	hasPeers := s != nil && s.Cluster() != (rules.Hash{}) && len(s.Peers) > 0
	return hasPeers && (memberdir.Dir{Data: c.Dir.Member(), Log: c.Dir.WAL}).Misplaced() == ""
}

func isOneOfTwoVoters(m *embed.Member) bool {
	voters := slices.DeleteFunc(m.Members(), func(x embed.MemberInfo) bool { return x.Learner })
	return len(voters) == 2 && !m.Status().Learner
}

// dataDiffers reports whether the attached member's values or revisions may differ from those of the others. Its
// watches must then not resume elsewhere: caches would retain corrupt values, or skip events such as a lock's claim.
func (r *Runner) dataDiffers() bool {
	m, _ := r.Current()
	if m == nil {
		return false
	}
	state := r.savedState.Load()
	outvoted := state != nil && state.Differs
	return outvoted || slices.Contains(m.Status().Alarms, "CORRUPT")
}

// SealIfDataDiffers ends the watches on the socket if the member's data may differ, and rejects calls there until unseal
// is called. A member that is removed from the cluster closes its socket at once, so call it before that.
func (r *Runner) SealIfDataDiffers() (unseal func()) {
	if !r.dataDiffers() {
		return func() {}
	}
	return r.router.SealSocket()
}

// saveState writes the state file for the driver.
func (r *Runner) saveState(s rules.State) error {
	err := r.core.Dir.SaveState(s)
	if err == nil {
		r.savedState.Store(&s)
	}
	return err
}

// recordCorruption records err, and returns true, if the node survives it.
func (r *Runner) recordCorruption(err error) bool {
	if !r.core.survivesCorruption(err) {
		return false
	}
	why := err.Error()
	if p, ok := errors.AsType[*problem.Error](err); ok {
		why = p.Why
	}
	r.corruption.CompareAndSwap(nil, &why)
	return true
}

// Corruption implements [bootstrap.Member].
func (r *Runner) Corruption() string {
	if m, _ := r.Current(); m != nil {
		r.recordCorruption(m.Err())
	}
	if why := r.corruption.Load(); why != nil {
		return *why
	}
	return ""
}

// Revision implements [bootstrap.Member].
func (r *Runner) Revision() int64 {
	if m, _ := r.Current(); m != nil {
		return m.Revision()
	}
	return 0
}

// Agreed implements [bootstrap.Member].
func (r *Runner) Agreed() {
	if m, _ := r.Current(); m != nil {
		m.Agreed()
	}
}

// Alarmed implements [bootstrap.Member].
func (r *Runner) Alarmed() bool {
	m, _ := r.Current()
	return m != nil && isCorrupt(m)
}

// isCorrupt reports whether etcd's CORRUPT alarm is raised.
func isCorrupt(m *embed.Member) bool {
	return slices.Contains(m.Status().Alarms, pb.AlarmType_CORRUPT.String())
}

// Alarm implements [bootstrap.Member].
func (r *Runner) Alarm(ctx context.Context, raise bool, outliers []rules.RaftID) error {
	m, _ := r.Current()
	if m == nil {
		return errNoMember
	}
	if !raise {
		_, err := disarmCorruptAlarms(ctx, m, func(uint64) bool { return true })
		return err
	}
	if outliers == nil {
		outliers = []rules.RaftID{0}
	}
	for _, id := range outliers {
		if _, err := m.Server().Alarm(ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_CORRUPT, MemberID: uint64(id)}); err != nil {
			return fmt.Errorf("raise the alarm: %w", err)
		}
	}
	return nil
}

// disarmCorruptAlarms disarms the selected CORRUPT alarms, and returns the members that still have one. The ID is 0 if
// it is unknown which member is corrupt.
func disarmCorruptAlarms(ctx context.Context, m *embed.Member, shouldDisarm func(id uint64) bool) (remaining []rules.RaftID, err error) {
	if !isCorrupt(m) {
		return nil, nil
	}
	// The client's AlarmList would add an entry to the log, which must not grow during the alarm.
	if err := m.Server().LinearizableReadNotify(ctx); err != nil {
		return nil, fmt.Errorf("read the alarms: %w", err)
	}
	for _, a := range m.Server().Alarms() {
		switch {
		case a.Alarm != pb.AlarmType_CORRUPT:
		case !shouldDisarm(a.MemberID):
			remaining = append(remaining, rules.RaftID(a.MemberID))
		default:
			if _, err := m.Client().AlarmDisarm(ctx, &clientv3.AlarmMember{MemberID: a.MemberID, Alarm: a.Alarm}); err != nil {
				return nil, fmt.Errorf("disarm the alarm: %w", err)
			}
		}
	}
	return remaining, nil
}

// RecordCorruption implements [bootstrap.Member].
func (r *Runner) RecordCorruption(corruption string, _ bool) {
	if corruption == rules.CorruptionRollback {
		r.staleDisk.Store(true)
	}
}

// logComparisonTimeout is how long a raft snapshot waits for the leader's status. Without a limit, a member whose cluster
// RPC is blocked could never catch up. The limit is below the 10 s after which the sender gives up a stalled snapshot.
const logComparisonTimeout = 8 * time.Second

// beforeRaftSnapshot lets the driver compare the member's log with the leader's before a raft snapshot replaces the
// data. The driver stops the member if it has writes that the leader lacks.
func (c *Core) beforeRaftSnapshot(ctx context.Context) {
	cluster, since := c.Cluster(), time.Now()
	if cluster == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, logComparisonTimeout)
	defer cancel()
	err := c.AwaitDriver(ctx, func(d bootstrap.DriverStatus) bool {
		compared := leaderRespondedSince(d, since)
		if !compared {
			cluster.Driver.PollNow()
		}
		return compared
	})
	if errors.Is(err, context.DeadlineExceeded) {
		c.Log.Warn("accepting a raft snapshot without comparing the logs, because the leader's cluster RPC does not respond; " +
			"check the firewall between the two machines")
	}
}

// leaderRespondedSince reports whether the driver's plan is based on a status that it requested from the leader after
// since. A completed round is not enough: it does not wait for addresses that were unreachable before.
func leaderRespondedSince(d bootstrap.DriverStatus, since time.Time) bool {
	isLeader := func(n bootstrap.NodeStatus) bool { return n.Status != nil && n.Status.RunningID == d.Leader }
	return !d.ProbedAt.Before(since) && d.Leader != 0 && slices.ContainsFunc(d.Nodes, isLeader)
}

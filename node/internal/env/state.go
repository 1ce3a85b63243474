package env

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/embed/memberdir"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/problem/field"
	"github.com/quorate/quorate/node/internal/datadir"
)

// ReadState reads the state file. It returns false if the node has never run.
func ReadState(cfg Config, dir datadir.Dir) (s rules.State, found bool, err error) {
	s, err = dir.LoadState()
	switch {
	case err == nil:
		return s, true, nil
	case errors.Is(err, fs.ErrPermission): // another user, perhaps root, has run this node
		return s, false, datadir.Refuse("the state file cannot be read", err.Error(), problem.WritableAdvice(dir.Path, err), err)
	case !errors.Is(err, fs.ErrNotExist):
		return s, false, WithAdvice(cfg, dir, err)
	}
	if dir.HasMember() {
		do := resetAdvice(cfg, dir)
		if other := dir.EtcdInTheWay(); other != "" {
			do = other + "; otherwise " + do
		}
		return s, false, datadir.Refuse("the data directory "+dir.Path+" has data but no state file",
			"state.json, which identifies the data's owner, is missing", do, nil)
	}
	return s, false, nil
}

// CheckState refuses a data directory of another cluster, or of the other kind of node. Otherwise
// the member would run in the wrong cluster, and three former single nodes would be three clusters.
// It also refuses the directory of a single node whose data is missing, perhaps because a disk is
// not mounted. In a cluster the driver checks for missing data.
//
// It writes nothing, since Inspect calls it too. If a cluster is to start with a single node's
// data, CheckState records that in state and returns true. Start must then save the state.
func CheckState(cfg Config, dir datadir.Dir, state *rules.State) (grown bool, err error) {
	s := *state
	if cfg.Client {
		return false, checkClientDir(dir, s)
	}
	admitted := s.TargetCluster != (rules.Hash{}) // by a running cluster, perhaps without any roster
	switch {
	case admitted && len(cfg.Join) == 0:
		return false, datadir.Refuse("the data directory "+dir.Path+" belongs to a node of a cluster", "without "+field.Join+" this would be a single node",
			"set "+field.Cluster+", "+field.Join+" and "+field.Secret+" as they were; to start with no data: "+ResetCommand(dir), nil)
	case s.Pledge != nil && len(cfg.Join) == 0:
		return false, datadir.Refuse("the data directory "+dir.Path+" belongs to a node of cluster "+s.Pledge.Cluster,
			"without "+field.Join+" this would be a single node",
			"set "+field.Cluster+", "+field.Join+" and "+field.Secret+" as they were; to start with no data: "+ResetCommand(dir), nil)
	case s.Started && s.Pledge != nil && s.Pledge.Cluster != cfg.Cluster:
		return false, datadir.Refuse("the data directory "+dir.Path+" belongs to cluster "+s.Pledge.Cluster, "this node is configured for cluster "+cfg.Cluster,
			`set "`+field.Cluster+`" to `+s.Pledge.Cluster+"; to join as a new node: "+ResetCommand(dir), nil)
	case s.Pledge == nil && len(cfg.Join) == 0 && s.Member:
		if dir.MemberEmpty() {
			return false, datadir.Refuse("the data of this node is missing from "+dir.Member(),
				"state.json says that the node had data, but it would now start with none",
				"mount that directory if it has a disk of its own; if the data is lost, "+recoveryAdvice(cfg, dir), nil)
		}
	case s.Pledge == nil && !admitted && len(cfg.Join) > 0:
		data, err := InspectMemberDir(dir)
		if err != nil {
			return false, WithAdvice(cfg, dir, err)
		}
		single := rules.Begin(s, s.Boot, data.Data)
		switch {
		case !single.Member:
		case !cfg.StartAlone:
			return false, datadir.Refuse("the data directory "+dir.Path+" belongs to a single node",
				field.Join+" is set, but each former single node would form a separate cluster",
				"to start the cluster with this node's data, set "+field.StartAlone+" on all nodes; to join without that data, "+
					ResetCommand(dir)+"; to run it as it was, remove "+field.Cluster+", "+field.Join+" and "+field.Secret, nil)
		default:
			s.Started, s.Member = true, true // state files of format 1 lack these flags
			*state = rules.Grow(s)
			return true, nil
		}
	}
	return false, nil
}

// checkClientDir refuses to run a client on a member's data directory. A client does not respond to
// to other nodes, so the cluster would lose a vote without knowing why.
func checkClientDir(dir datadir.Dir, s rules.State) error {
	notMember := !s.Started && !s.Member
	notPledged := s.Pledge == nil || s.Left
	if notMember && notPledged && !dir.HasMember() {
		return nil
	}
	return datadir.Refuse("the data directory "+dir.Path+" belongs to a member", field.Client+" is set, and a client has no data and no vote",
		"give the client another "+field.DataDir+", or none; "+
			"to make this machine a client permanently, start it once more without "+field.Client+", and run on it: peer leave", nil)
}

// InspectMemberDir reports what the member directory holds.
func InspectMemberDir(dir datadir.Dir) (bootstrap.MemberData, error) {
	d, err := embed.Inspect(embed.Config{Dir: dir.Member(), WALDir: dir.WAL})
	return MemberData(d), err
}

// MemberData returns what the driver needs to know of a member directory.
func MemberData(d memberdir.Directory) bootstrap.MemberData {
	data := bootstrap.MemberData{EtcdCluster: d.ClusterID, EtcdMember: d.MemberID}
	data.End, data.List = lastEntryAndMembers(d)
	if d.LastIndex > 0 {
		data.LogEnd = fmt.Sprintf("entry %d of term %d", d.LastIndex, d.LastTerm)
	}
	switch {
	case d.Unborn:
		data.Data = rules.DataEmpty
	case d.Log:
		data.Data = rules.DataPresent
	}
	return data
}

func lastEntryAndMembers(d memberdir.Directory) (end rules.Position, list []rules.ListEntry) {
	for _, m := range d.Members {
		list = append(list, rules.ListEntry{ID: rules.RaftID(m.ID), Node: m.Name, Learner: m.Learner})
	}
	return rules.Position{Index: d.LastIndex, Term: d.LastTerm}, list
}

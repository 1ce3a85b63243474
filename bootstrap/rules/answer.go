package rules

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"
)

// AnswerFormat is the format version of an [Answer]. A build reads all versions and
// ignores fields that it does not know. A change that an older build would misread
// needs a new format that leaves out the old fields.
const AnswerFormat = 1

// MaxAnswer is the largest answer that is read, in bytes.
const MaxAnswer = 64 << 10

// MaxKnown bounds the lists of other nodes in answers and in the state file.
const MaxKnown = 64

// maxAborted bounds the number of aborted rosters in a received answer. A correct node
// sends far fewer.
const maxAborted = 512

// The maximum lengths of texts in a received answer, in bytes. A node truncates its
// name and version before it sends them; they are only for display.
const (
	maxName    = 255
	maxVersion = 64
	maxEntry   = 253 + len(":65535")
)

// ErrAnswer is wrapped by the errors about an answer that cannot be understood.
var ErrAnswer = errors.New("bootstrap: not an answer")

// Evidence says that a member of a cluster was seen. It is never forgotten: a
// node with evidence does not form another cluster.
type Evidence struct {
	Roster Hash   `json:"roster"` // the first roster of that cluster
	By     string `json:"by"`     // ID of the node that reported the cluster
}

// A Counter is a node's start counter as other nodes know it: the highest value that
// they saw, and every boot ID that they saw since. More than one boot ID, or a value
// above the node's current counter, means that the node runs twice or on an old copy of
// its disk.
type Counter struct {
	ID     string   `json:"id"`
	Starts uint64   `json:"starts"`
	Boots  []string `json:"boots"`
	Healed int64    `json:"healed,omitempty"` // the time of its last healing, as the node itself attested it
}

// An Answer is what a node attests (reports about itself) over the cluster RPC, at the
// moment when it is asked. The node saves all of it to disk before it answers, except
// Leaderless, AtOnce and the member's raft state.
type Answer struct {
	Format    int       `json:"format"`
	ID        string    `json:"id"`
	Boot      string    `json:"boot"`           // of this process
	Starts    uint64    `json:"starts"`         // start counter
	Name      string    `json:"name,omitempty"` // for people
	Version   string    `json:"version"`        // of the program
	Cluster   string    `json:"cluster"`        // name
	Voters    int       `json:"voters"`         // as configured
	Seeds     Hash      `json:"seeds"`          // hash of the configured join list
	Join      []string  `json:"join,omitempty"` // the join list itself, for display
	Advertise Founder   `json:"advertise"`      // its own addresses
	JoinOnly  bool      `json:"join_only,omitempty"`
	Is        string    `json:"is,omitempty"`      // the host name on the join list that stands for this machine, with its port
	Attempt   int       `json:"attempt"`           // the highest attempt of any roster that it pledged or aborted
	Pledge    *Roster   `json:"pledge,omitempty"`  // the one roster that it is pledged to; saved on disk
	Started   bool      `json:"started,omitempty"` // it has started a member for Pledge; no proof that a cluster exists
	Member    Hash      `json:"member,omitzero"`   // the roster that formed its cluster; set once the node has been part of a quorum
	Aborted   []Hash    `json:"aborted,omitempty"` // rosters that it will not start, unless another founder is already a member
	Floor     int       `json:"floor,omitempty"`   // rosters up to this attempt count as aborted too, except its pledge
	Evidence  *Evidence `json:"evidence,omitempty"`
	Known     []Counter `json:"known,omitempty"` // the start counters that it has seen of other nodes

	// For membership changes; older builds leave these out.
	Changes bool   `json:"changes,omitempty"` // this build can admit and remove members
	Home    Hash   `json:"home,omitzero"`     // the cluster that it wants to join, or has joined
	Applies bool   `json:"applies,omitempty"` // it wants to join, and never reuses an old raft ID
	New     bool   `json:"new,omitempty"`     // it never had another address
	RaftID  RaftID `json:"raft_id,omitempty"` // the highest raft ID under which it was admitted
	Leaving bool   `json:"leaving,omitempty"` // a person is removing it
	AtOnce  bool   `json:"at_once,omitempty"` // the removal does not wait for a replacement node

	// For take-overs; older builds leave these out.
	TookOver []TookOver `json:"took_over,omitempty"` // the clusters that its cluster took over from, oldest first
	Yields   Hash       `json:"yields,omitzero"`     // it has stopped its member in favour of this cluster
	End      uint64     `json:"end,omitempty"`       // index of its last log entry; set even while no member runs

	// For damaged and old data; older builds leave these out.
	History *History `json:"history,omitempty"`
	Check   *Check   `json:"check,omitempty"`
	Damage  string   `json:"damage,omitempty"` // why its member stays stopped; see [Plan]
	Heals   bool     `json:"heals,omitempty"`  // it asks the leader to remove its member
	Healed  int64    `json:"healed,omitempty"` // the time of its last healing
	Manual  bool     `json:"manual,omitempty"` // it never heals by itself

	CatchUp   uint64 `json:"catch_up,omitempty"`   // it lacks writes up to this index, and claims its turn to start or has started
	Salvage   bool   `json:"salvage,omitempty"`    // its log is damaged, but its database is whole
	TakesOver *bool  `json:"takes_over,omitempty"` // whether it would accept a take-over now; only for advice

	// Database is the size limit of its database in bytes, if that is above [DefaultDatabase].
	Database int64 `json:"database,omitempty"`

	Size   int64 `json:"size,omitempty"`    // of its running member's database file, in bytes
	NoRoom bool  `json:"no_room,omitempty"` // it applies, but a copy of the data does not fit on its disk

	// What its member knows now; see [Raft].
	Runs    RaftID      `json:"runs,omitempty"`
	Leader  RaftID      `json:"leader,omitempty"`
	Term    uint64      `json:"term,omitempty"`
	Applied uint64      `json:"applied,omitempty"`
	List    []ListEntry `json:"list,omitempty"`

	// Leaderless says that its member has known no raft leader for longer than an
	// election takes. It is meant for display. Decisions use it only for older builds,
	// which do not send Leader.
	Leaderless bool `json:"leaderless,omitempty"`

	// Problems is a digest of the node's current problems. Relays is a digest of the problems that it passes on for
	// other nodes. Both are only for display, and older builds leave them out.
	Problems string `json:"problems,omitempty"`
	Relays   string `json:"relays,omitempty"`

	// ClockAhead says how far the answering node's clock is ahead of the asking node's, at least. It is negative if
	// that clock is behind. The asking node measures it, only for display.
	ClockAhead time.Duration `json:"-"`
}

// Own is what a node knows about itself apart from its [State]: its configuration and
// addresses.
type Own struct {
	Cluster   string   // name
	Voters    int      // 1 to MaxVoters
	Join      []string // the machines of the join list in canonical form, or [OpenList] alone; empty for a single node
	Is        string   // the host name in Join that stands for this machine; empty if there is none
	JoinOnly  bool     // the node never forms a cluster, it only joins one
	Manual    bool     // the node never heals by itself
	Database  int64    // the size limit of its database in bytes, if that is above DefaultDatabase
	Name      string   // for people
	Version   string   // of the program
	Advertise Founder  // its current addresses, and its node ID
}

// Attest returns the answer that the node gives about itself. s must be the state that
// is on disk.
func Attest(s State, o Own) Answer {
	a := Answer{
		Format: AnswerFormat, ID: s.ID, Boot: s.Boot, Starts: s.Starts, Name: Tidy(o.Name, maxName), Version: Tidy(o.Version, maxVersion),
		Cluster: o.Cluster, Voters: o.Voters, Seeds: HashSeeds(o.Join), Join: o.Join, Advertise: o.Advertise, JoinOnly: o.JoinOnly, Is: o.Is,
		Attempt: s.Attempt, Pledge: s.Pledge, Aborted: s.Aborted, Floor: s.Floor, Evidence: s.Evidence, Member: s.MemberOf(),
		Home: s.Home, Applies: s.applies(), New: s.Born != "" && s.Born == o.Advertise.PeerURL, RaftID: s.RaftID, Leaving: s.Left,
		TookOver: s.TookOver, Database: o.Database, Manual: o.Manual,
	}
	if s.Healed != nil {
		a.Healed = s.Healed.At
	}
	if s.Yields != nil {
		a.Yields = s.Yields.Home
	}
	// Only a founder attests Started, since other founders may start because of it.
	// A node that joined later did not start the roster.
	a.Started = s.Started && (s.RaftID == 0 || s.Member)
	if a.Evidence == nil && s.Home != (Hash{}) && !s.Member { // older builds must also learn that a cluster exists
		a.Evidence = &Evidence{Roster: s.Home, By: s.ID}
	}
	for _, p := range s.Peers {
		if p.Starts > 0 {
			a.Known = append(a.Known, Counter{p.ID, p.Starts, p.Boots, p.Healed})
		}
	}
	return a
}

// Tell adds the member's current raft state to the answer.
func (a *Answer) Tell(r Raft) {
	a.Changes, a.Runs, a.Leader, a.Term, a.Applied, a.List = true, r.ID, r.Leader, r.Term, r.Applied, r.List
}

// Led tells whether the node is a member and knows a leader.
func (a *Answer) Led() bool {
	return a.Member != (Hash{}) && (a.Leader != 0 || !a.Changes && !a.Leaderless)
}

// entry returns the given node's entry on this answer's member list.
func (a *Answer) entry(node string) (ListEntry, bool) { return onList(a.List, node) }

func onList(l []ListEntry, node string) (ListEntry, bool) {
	for _, e := range l {
		if e.Node == node {
			return e, true
		}
	}
	return ListEntry{}, false
}

// ParseAnswer reads an answer. The error wraps [ErrAnswer] or [ErrRoster].
func ParseAnswer(b []byte) (Answer, error) {
	var a Answer
	if len(b) > MaxAnswer {
		return Answer{}, fmt.Errorf("%w: it has %d bytes, but the limit is %d", ErrAnswer, len(b), MaxAnswer)
	}
	if err := json.Unmarshal(b, &a); err != nil {
		return Answer{}, fmt.Errorf("%w: %w", ErrAnswer, err)
	}
	if err := a.check(); err != nil {
		return Answer{}, fmt.Errorf("%w: %w", ErrAnswer, err)
	}
	return a, nil
}

func (a Answer) check() error {
	switch {
	case a.Format < 1:
		return errors.New("it has no format number")
	case !idPattern.MatchString(a.ID):
		return fmt.Errorf("its node ID is %.32q", a.ID)
	case a.Boot == "" || len(a.Boot) > 64 || len(a.Name) > maxName || len(a.Version) > maxVersion || len(a.Is) > maxEntry || len(a.Cluster) > 63:
		return errors.New("a text in it is empty or too long")
	case a.Advertise.ID != a.ID:
		return fmt.Errorf("it comes from %s and advertises %.32q", a.ID, a.Advertise.ID)
	case len(a.Aborted) > maxAborted || len(a.Known) > MaxKnown || len(a.Join) > MaxKnown || len(a.List) > MaxKnown || len(a.TookOver) > MaxKnown,
		a.History != nil && (max(len(a.History.Marks), len(a.History.Found)) > maxMarks || len(a.History.Voters) > MaxKnown):
		return errors.New("a list in it is too long")
	case a.Started && a.Pledge == nil && a.Member == (Hash{}): // a member has no roster if its cluster began as a single node
		return errors.New("it is marked as started but has no roster")
	}
	if a.Pledge != nil {
		if _, ok := a.Pledge.Founder(a.ID); !ok {
			return errors.New("it is pledged to a roster that does not list it")
		}
	}
	return a.Advertise.check()
}

// renounces reports whether the node will never help to form a cluster from the roster r, a proposed list of first
// voters whose hash is h. The node has promised not to start r, or is permanently bound to another roster or cluster. A
// node never reverses this.
func (a *Answer) renounces(r *Roster, h Hash) bool {
	if slices.Contains(a.Aborted, h) {
		return true
	}
	if a.Pledge != nil && a.Pledge.Equal(*r) {
		return false
	}
	return a.Member != Hash{} || a.Evidence != nil || r.Attempt <= a.Floor
}

// holds reports whether the node has promised to found the cluster of the roster r, and has not aborted r since. h is
// the hash of r.
func (a *Answer) holds(r *Roster, h Hash) bool {
	return a.Pledge != nil && a.Pledge.Equal(*r) && !slices.Contains(a.Aborted, h)
}

// aborted tells whether the node has aborted the roster to which it is pledged.
func (a *Answer) aborted() bool {
	return len(a.Aborted) > 0 && !a.Started && slices.Contains(a.Aborted, a.Pledge.Hash())
}

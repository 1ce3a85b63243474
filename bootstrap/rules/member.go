package rules

import (
	"net/netip"
	"strings"
)

// A RaftID is the ID under which raft knows a member. A machine gets a new ID each time that it is admitted to a
// cluster. A member must never restart with an empty directory under the same ID, because it would have forgotten how
// it has voted. As text, a RaftID is hexadecimal, as in etcd's own tools.
type RaftID uint64

// MarshalText returns the ID in hexadecimal digits.
func (r RaftID) MarshalText() ([]byte, error) { return hexID(r).MarshalText() }

// UnmarshalText reads hexadecimal digits.
func (r *RaftID) UnmarshalText(b []byte) error { return (*hexID)(r).UnmarshalText(b) }

// A ListEntry is one member on etcd's member list. That list alone decides which nodes are members.
type ListEntry struct {
	ID      RaftID `json:"id"`
	Node    string `json:"node"` // node ID, which is the member's name
	URL     string `json:"url"`  // its raft peer URL
	Learner bool   `json:"learner,omitempty"`

	// UpToDate, Silent, Late and WasUpToDate are computed in each round, only on the leader's node. They are zero in a list
	// that comes directly from bootstrap.Member.
	//
	// UpToDate says that in each of the last two rounds the member ran, followed this
	// leader, and had applied everything that was committed by the previous round.
	UpToDate bool `json:"near,omitempty"`
	// Silent counts the rounds since the last sign that the member is running. Any round can reset Silent and Late,
	// but increments them only if:
	//   - A majority of the voters answers.
	//   - [Leading.Paused] is false.
	//   - The last counted round was at least 5 s ago.
	Silent      int  `json:"silent,omitempty"`
	Late        int  `json:"late,omitempty"` // rounds since the member was last up to date; see Silent
	WasUpToDate bool `json:"-"`              // UpToDate has been true at some time under this leader

	// Unlinked has the other followers with which this voter has no raft connection. LinksKnown is false if the voter
	// does not report its connections. The leader's node fills in both.
	Unlinked   NodeIDs `json:"unlinked,omitempty"`
	LinksKnown bool    `json:"links_known,omitempty"`

	// RPC is the cluster RPC address of the member's node. The leader's node fills it in. It is invalid if the member's
	// node never answered.
	RPC netip.AddrPort `json:"rpc,omitzero"`
}

// NodeIDs is a list of node IDs. It is sent as one text with commas.
type NodeIDs []string

// MarshalText joins the IDs with commas.
func (ids NodeIDs) MarshalText() ([]byte, error) { return []byte(strings.Join(ids, ",")), nil }

// UnmarshalText splits the text at its commas.
func (ids *NodeIDs) UnmarshalText(b []byte) error {
	*ids = strings.FieldsFunc(string(b), func(r rune) bool { return r == ',' })
	return nil
}

// Raft is what a running member knows of its cluster from its own log. It may lag behind.
type Raft struct {
	ID        RaftID      // this member's raft ID; 0 if no member runs
	Leader    RaftID      // 0 if the member knows no leader
	Term      uint64      // raft's current term
	Applied   uint64      // index of the last log entry that it applied
	Committed uint64      // index of the last entry that it knows to be committed
	List      []ListEntry // by ascending ID; never modified afterwards
	Links     []RaftID    // this member, and those that have a raft stream open to it

	// Removed is true if this process's most recent member stopped because the cluster removed it. The process itself
	// keeps running. It calls bootstrap.Driver.PollNow, so that the driver soon decides what to do next.
	Removed bool
}

// Leading is what the leader reads from etcd before it changes the member list.
type Leading struct {
	List    []ListEntry // the current member list
	Voters  int         // the wanted number, from /quorate/v1/members/voters; 0 if that key does not exist
	Paused  bool        // /quorate/v1/members/pause exists: no member is removed for silence
	Gone    []string    // node IDs below /quorate/v1/members/gone/: an operator says that they will not return
	Corrupt []RaftID    // the members that an etcd alarm names as corrupt
	Used    int64       // bytes of the database file
	Quota   int64       // the file's size limit in bytes; 0 if there is no limit
	// Resting lists the IDs of nodes that must wait before they are admitted again. Each of them was removed as a
	// learner, because it had corrupt data or did not catch up. bootstrap.Driver fills in this field.
	Resting []string

	Databases string // the value of /quorate/v1/members/database; see [Databases]

	// Gathering says that the data is restored, and a majority of the join list has not joined it yet; see [Gathered].
	Gathering bool

	// Outgrown says that the admission of nodes is paused. bootstrap.Driver begins a pause when a learner is removed
	// because the leader's database is nearly full. The first pause lasts 15 s. Each further pause is twice as long, up
	// to an hour.
	Outgrown bool
}

// StepKind is what a [Step] does.
type StepKind string

const (
	// StepNone changes nothing.
	StepNone StepKind = ""
	// StepAdmit puts a node on the list as a learner, under the new ID of the step.
	StepAdmit StepKind = "admit"
	// StepPromote lets a learner vote.
	StepPromote StepKind = "promote"
	// StepRemove takes a member off the list, and clears any etcd alarm that names that member.
	StepRemove StepKind = "remove"
	// StepTransferLeadership transfers raft leadership to the step's voter, because the current leader is to be
	// removed.
	StepTransferLeadership StepKind = "hand-on"
	// StepVoters writes Step.Voters, the wanted number of voters, to /quorate/v1/members/voters in decimal digits.
	StepVoters StepKind = "voters"
	// StepReturned deletes a node's key below /quorate/v1/members/gone/. An operator has declared the node gone, but it
	// has returned. If the key stayed, the node's member could be removed during its next restart.
	StepReturned StepKind = "returned"
	// StepDatabases writes Step.Databases to /quorate/v1/members/database, or deletes that key if Step.Databases is
	// empty. bootstrap.Driver takes this step before the step that Govern returns.
	StepDatabases StepKind = "databases"
)

// A Step is one membership change.
type Step struct {
	Kind StepKind
	// ID is the raft ID of the member that the step is about. A node must be admitted under an ID that it has never
	// had. So for StepAdmit, [Govern] sets this field to the node's highest ID so far, and bootstrap.Driver then
	// replaces the value with a higher ID.
	ID     RaftID
	Node   string // the member's node ID; StepAdmit must also make it the member's name in etcd
	URL    string // its raft peer URL
	Voters int    // for StepVoters: the wanted number of voters
	Why    string // the reason for the step, as a kebab-case code

	Databases string // for StepDatabases: the key's new value
}

package rules

import "net/netip"

// A RaftID is the ID under which raft knows a member. A machine gets a new ID each time
// that it is admitted. A member starts with an empty directory at most once under each
// ID. As text, a RaftID is hexadecimal, as in etcd's own tools.
type RaftID uint64

// MarshalText returns the ID in hexadecimal digits.
func (r RaftID) MarshalText() ([]byte, error) { return hexID(r).MarshalText() }

// UnmarshalText reads hexadecimal digits.
func (r *RaftID) UnmarshalText(b []byte) error { return (*hexID)(r).UnmarshalText(b) }

// A ListEntry is one member on etcd's member list. Only that list defines membership.
type ListEntry struct {
	ID      RaftID `json:"id"`
	Node    string `json:"node"` // node ID, which is the member's name
	URL     string `json:"url"`  // its raft peer URL
	Learner bool   `json:"learner,omitempty"`

	// Only the leader's node reports Near and Silent. Other nodes leave them out,
	// and a [Member] never fills them in.
	//
	// Near says that the member is up to date. That means: in each of the last two rounds
	// the member ran, followed this leader, and had applied everything that was committed
	// by the previous round.
	Near    bool `json:"near,omitempty"`
	Silent  int  `json:"silent,omitempty"` // rounds of 5 s in a row without a sign that it runs, counted while most voters answer
	Late    int  `json:"late,omitempty"`   // rounds in a row in which it was not Near, counted likewise
	WasNear bool `json:"-"`                // it has been Near under this leader

	RPC netip.AddrPort `json:"rpc,omitzero"` // its node's cluster RPC address, also from the leader; invalid if the node never answered
}

// Raft is what a running member knows of its cluster from its own log. It may lag
// behind.
type Raft struct {
	ID        RaftID      // this member's raft ID; 0 if no member runs
	Leader    RaftID      // 0 if the member knows no leader
	Term      uint64      // raft's current term
	Applied   uint64      // index of the last log entry that it applied
	Committed uint64      // index of the last entry that it knows to be committed
	List      []ListEntry // by ascending ID; never modified afterwards

	// Removed says that the member that most recently ran in this process stopped because
	// its cluster removed it. The node keeps running, and calls the Driver's Hurry.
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
	Resting []string    // filled in by the Driver: node IDs that must wait, because their learners obstructed the cluster

	Databases string // the value of /quorate/v1/members/database; see [Databases]

	// Outgrown is filled in by the Driver. It says that a learner was lately removed because the database was nearly
	// full. Nobody is admitted meanwhile.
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
	// StepRemove takes a member off the list, and lifts an alarm that names it.
	StepRemove StepKind = "remove"
	// StepHandOn transfers raft leadership to the step's voter, because the current
	// leader is to be removed.
	StepHandOn StepKind = "hand-on"
	// StepVoters writes how many voters are wanted: Voters, in decimal digits, to
	// /quorate/v1/members/voters.
	StepVoters StepKind = "voters"
	// StepReturned deletes the key below /quorate/v1/members/gone/ of a node that has
	// returned. Otherwise its member could be removed at its next restart.
	StepReturned StepKind = "returned"
	// StepDatabases writes the step's Databases to /quorate/v1/members/database, or deletes that key if they
	// are empty. The Driver takes this step before the one from Govern.
	StepDatabases StepKind = "databases"
)

// A Step is one membership change.
type Step struct {
	Kind   StepKind
	ID     RaftID // the member. For StepAdmit, Govern sets the node's highest old ID, and the Driver picks a higher one
	Node   string // its node ID, which must be the member's name as soon as it is admitted
	URL    string // its raft peer URL
	Voters int    // for StepVoters: the wanted number of voters
	Why    string // the reason for the step, as a kebab-case code

	Databases string // for StepDatabases: the key's new value
}

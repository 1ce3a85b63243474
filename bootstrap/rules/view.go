package rules

import (
	"net/netip"
	"time"
)

// Data is what the member directory holds.
type Data int

const (
	// DataNone: there is no WAL.
	DataNone Data = iota
	// DataEmpty: a WAL with metadata and nothing else, left by a process that
	// died inside etcd's first start. No such member has ever sent a message.
	DataEmpty
	// DataPresent: a WAL with entries or a hard state; also used whenever a member runs in this
	// process, whatever is on its disk.
	DataPresent
)

// A View holds local facts about this node, and the answers of other nodes. [Decide] works from a View and the node's
// [State]. Each round of requests to the other nodes serves one decision; afterwards [Observation.Fresh] is false for
// that round's answers. In the comments of the fields, "the member" is this node's etcd member.
type View struct {
	Own
	Data  Data
	Ready bool // the member has published its name through raft, which proves that a quorum has started

	EtcdCluster uint64 // etcd's IDs in the member directory, 0 if not known
	EtcdMember  uint64
	LogEnd      string // the last entry of the member's log, for display; "" while the member runs

	// End is the position of the last entry in the member's log. While the member runs, End instead holds the index of
	// the last committed entry, and raft's current term.
	End     Position
	Running bool // the member runs in this process
	Leads   bool // the member runs and is the raft leader

	Removed bool // the cluster removed the member, or does not list the raft ID with which the member tried to join
	Refused bool // the cluster admitted this node, but this process failed to start the member, which never ran
	AtOnce  bool // an operator removes this node without waiting for a replacement
	// GiveUp is set if an operator has told this node to give up its data. The value identifies the cluster to join
	// afterwards. The caller of Decide has checked that no other node needs the data.
	GiveUp  Hash
	Lonely  bool // no member has reported a raft leader for 10 minutes
	Overdue bool // this node has waited to be admitted for [AppliesFor]

	// Unled is how long no member of the cluster State.TargetCluster has reported a raft leader. It is 0 while any
	// member reports a leader. State.TargetCluster is the cluster that this node has joined or wants to join.
	Unled time.Duration

	// Blind says that neither DNS nor the application's Discover function has answered yet, so this node cannot know
	// whether other nodes exist. The field is used only if the join list names no machine.
	Blind bool

	// These fields are for finding corrupt and old data. If Checked is false, the node does not heal, and does not
	// compare its data with that of other members.
	Checked bool // the member can report its log and compare its data
	// Log describes the member's raft log, or is nil if there is no log. To compare two logs, a node needs their
	// entries at the same indexes. So Log is read after the other nodes have answered, and includes this member's
	// entries at the indexes that their answers mention.
	Log            *History
	Earlier        []*PeerStatus // the answers of the round before
	Check          *Check        // the member's checksum in the current comparison of all members' data
	Odd            bool          // [Compare] has found that the member's data differs from that of a majority
	FileCorruption string        // what is wrong with the member's files; empty if nothing is
	// Clone is where a second process with this node's ID last responded, if one ever has. It is only for display.
	Clone netip.AddrPort
	// Alone says that no clone with this node's ID was seen within 3 s of detecting damage. Without that wait, the
	// node and its clone could both heal.
	Alone bool
	Now   time.Time // the wall clock; used only to keep two healings at least [HealsEvery] apart

	// NoSpace says why a replica (see [SnapshotSize]) does not fit on this node's disk, and NoSpaceAdvice how to free
	// space. Both are empty if it fits.
	NoSpace, NoSpaceAdvice string

	// CatchUp repeats [Plan.CatchUp] of the previous plan: the log index that this voter must reach after its restart,
	// or 0. This node has announced that value in its answers to other nodes during the whole round.
	CatchUp uint64
	// WALCorrupt says that the member's WAL is corrupt, but its database is intact. End is then the last entry that a
	// take-over can recover.
	WALCorrupt bool
	// TakeOver holds the facts that [MayTakeOver] needs besides the View. [Decide] uses them to check that a take-over
	// would be accepted, before it recommends the take-over to the operator.
	TakeOver TakeOverRequest

	Seeds []Seed        // the machines of the join list, each once
	Nodes []Observation // the other nodes; also any other process that answers with this node's ID
}

// A Seed is one machine of the join list, an address or a host name, with the node that answered there.
type Seed struct {
	// Addr is the machine's gossip address. If the join list gives a host name, Addr is one of that name's addresses
	// (Addrs). The fields Responder and Fault describe the request to Addr.
	Addr         netip.AddrPort
	Responder    string        // ID of the node that answered a direct request there in this round, "" if none
	Fault        Fault         // why no node answered
	Text         string        // the error of the request, for display
	UnchangedFor time.Duration // how long the fields Responder and Fault have been unchanged; only for display and warnings

	Name       string           // the host name with its port; empty for an address
	Pending    bool             // DNS has not answered for the name yet
	Addrs      []netip.AddrPort // the name's addresses as this node resolves them now; if none, Text says why
	Responders []string         // IDs of all nodes that answered in this round at one of the name's addresses
	Loopback   netip.Addr       // a loopback address that DNS gave for the name, and that is ignored; for display
}

// Fault is why a direct request got no answer.
type Fault string

const (
	FaultNone     Fault = ""
	FaultSilent   Fault = "silent"        // no connection, or no answer in time
	FaultSecret   Fault = "other-secret"  // TLS shows that the other node has another secret or cluster name
	FaultStranger Fault = "stranger"      // something answers, but it is not a node of this cluster
	FaultVersion  Fault = "version"       // a node whose answer this build does not understand
	FaultDates    Fault = "dates"         // the other node's certificate, or ours, is expired or not valid yet
	FaultLarge    Fault = "large-packets" // the other node's port answers, but large packets do not pass
)

// A SecretMismatch describes a TLS handshake with a node that has another cluster secret. It says which of the two
// nodes has the newer secret, and is zero if that is not known.
type SecretMismatch struct {
	Older bool // the other node uses a secret that this node has replaced
	Newer bool // the other node has proven that it once had this node's secret, and has replaced it

	// TookOver lists the clusters that the other node's cluster has replaced by take-overs, each as its [Hash.Short].
	// The list was written when the secret changed, so it lacks later take-overs. It is set only if Newer is true.
	TookOver []string
}

// SilentFor is how long a node must fail to answer before it counts as unreachable.
const SilentFor = 60 * time.Second

// Observation is what is known of a node: its last answer, and how recent that answer is.
type Observation struct {
	ID     string         // node ID
	Addr   netip.AddrPort // where it was asked: the address of its cluster RPC
	Status *PeerStatus    // its last answer; nil if it never answered

	// Fresh says that Status is the reply to a request of this round, as the request's nonce proves. An older answer
	// counts only for facts that are never undone, for example that a cluster exists, or that a roster was aborted.
	Fresh bool
	// Stable says that the node has been answering for at least 500 ms without a restart (a change of its boot ID).
	Stable bool
	// Silent: no answer for 60 s, and at least three requests failed.
	Silent bool

	Fault          Fault          // why there is no fresh answer
	Text           string         // the error of the request, for display
	UnreachableFor time.Duration  // how long the node has not answered; for display and for MayTakeOver
	SecretMismatch SecretMismatch // from the last handshake at Addr; kept while the node is unreachable
}

// Kind is what a [Plan] says to do.
type Kind string

const (
	// Wait: nothing to do; Plan.Waiting says what the node waits for.
	Wait Kind = "wait"
	// Pledge: promise to form a cluster only with the founders in Plan.Roster. The promise holds until a later plan has
	// the kind [Release].
	Pledge Kind = "pledge"
	// Start: start a member for Plan.Roster with an empty member directory. Any old content of the directory is moved
	// aside; it was never part of a quorum.
	Start Kind = "start"
	// Settle: record that the member is part of a quorum.
	Settle Kind = "settle"
	// Abort: record that this node will not start a member for Plan.Roster, unless the other founders form that cluster
	// anyway.
	Abort Kind = "abort"
	// Release: withdraw the promise to form a cluster only from Plan.Roster. Stop the member if there is one, and move
	// its directory aside. This is safe, because there is proof that the member has never been part of a quorum.
	Release Kind = "release"
	// Join: ask to be admitted to an existing cluster. From then on this node never forms another cluster.
	Join Kind = "join"
	// Enter: the cluster has admitted this node. Start a member under Plan.ID with an empty directory.
	Enter Kind = "enter"
	// Expel: stop the member if it runs, and keep its directory under another name. The node may then ask to be
	// admitted again. The cause is one of these:
	//   - The cluster has removed this node.
	//   - The member's raft ID must not be used again.
	//   - The node gives up its data or its cluster.
	Expel Kind = "expel"
	// Restart: run the member from its directory, or keep it running. No other node need be asked.
	Restart Kind = "restart"
	// Blocked: stop the member if it runs and wait. An operator must act, unless the node can heal or catch up by
	// itself.
	Blocked Kind = "blocked"
)

// Kinds are all kinds of plan.
var Kinds = []Kind{Wait, Pledge, Start, Settle, Abort, Release, Join, Enter, Expel, Restart, Blocked}

// A Plan is what a node does next. The caller carries it out in three steps: compute the new state with [Apply], save
// the state if it has changed, and only then act.
type Plan struct {
	Kind Kind
	// Roster is a proposed list of a new cluster's first voters. It applies to the kinds [Pledge], [Start], [Abort] and
	// [Release]. If Kind is Abort, the node may never have pledged itself to this roster. If Kind is Release and the
	// pledge has already ended, Roster is nil.
	Roster *Roster
	// Proof is proof that a cluster already exists. The cluster that this node has promised to form does not count.
	// Whatever the plan's Kind, [Apply] saves the proof, unless the node is a member or has saved such proof before.
	Proof   *ClusterProof
	Waiting []Reason // what the node waits for, or why it is blocked
	Notices []Reason // warnings that block nothing

	TargetCluster Hash        // Join, Expel: the cluster that the node wants to join
	ID            RaftID      // Enter: the raft ID to use
	List          []ListEntry // Enter: the cluster's members

	// Overtaken says that this node stops its member in favour of another machine's data. Kind is then [Expel] or
	// [Blocked]. There are three causes:
	//   - Another node has taken over.
	//   - The cluster was recreated.
	//   - This member's log lacks committed entries that are in another member's log.
	//
	// The lock holders in this process must be told at once, because the other machine may already have granted their
	// locks to other processes.
	Overtaken bool

	// Unshared counts the entries at the end of this node's log that the new cluster (TargetCluster) lacks after a
	// take-over. It is set only if Kind is [Expel].
	Unshared uint64

	Corruption string    // why the member must not run on its data: CorruptionFiles or another Corruption constant
	Heals      bool      // if Kind is Blocked: the node asks the leader to remove its member, so that it can heal
	Healed     *Healing  // if Kind is Expel: the node gives up its data in order to heal
	Retention  Retention // if Kind is Expel: how long the old data is kept; empty if an earlier plan has decided that

	// CatchUp is set by a voter that has stopped because it lacks committed entries. It is the log index that the voter
	// must reach after its restart. Such voters must restart in turns, since together they could elect a leader that
	// lacks those entries. A value other than 0 tells the other nodes that this voter starts next, or has started.
	CatchUp uint64
	// Soon says that the next round should not be delayed, because its decision may stop or start the member.
	Soon bool

	takeOvers    []TookOver    // the cluster's past take-overs, to save in State.TookOver; nil if no node has reported any
	supersession *Supersession // if Kind is Blocked: whose data is preferred to this node's; to save in State.Superseded
	released     bool          // the member no longer has to stay stopped for another machine's data: clear State.Superseded

	etcdCluster, etcdMember uint64 // Settle: etcd's IDs, to be saved in the state
	maxSeenStarts           uint64 // this node's highest start counter that others saw, if above State.Starts
}

// A Reason explains a plan, as data. [Reason.Problem] turns it into text.
type Reason struct {
	Code     string         // stable, kebab-case
	Nodes    []NodeRef      // the nodes that it is about
	Addr     netip.AddrPort // the address that it is about
	Name     string         // the host name of the join list that it is about
	Have     int            // the actual count
	Want     int            // the required count
	Ours     string         // this node's value
	Theirs   string         // the other node's value
	Roster   Hash
	Duration time.Duration // how long the condition has lasted, if known
	Cure     string        // advice for the operator, if it depends on the other nodes' data
}

// A NodeRef identifies a node in messages for operators.
type NodeRef struct {
	ID   string
	Name string         // "" if it never answered
	Addr netip.AddrPort // where it is reached
}

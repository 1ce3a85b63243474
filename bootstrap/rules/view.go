package rules

import (
	"net/netip"
	"time"
)

// This file has the input and the result of Decide. It uses these words:
//   - In a round, a node asks each other node once for its Answer.
//   - The join list is the configured list of machines at which a node looks for its cluster.
//   - A roster is a proposed list of a new cluster's first voters, the founders.
//   - A node pledges itself to a roster when it promises to form a cluster only from that roster.
//   - A node aborts a roster when it promises not to start a member for that roster.
//   - A node heals when it replaces its damaged data with a fresh copy from the cluster, without an operator.
//   - In a take-over, an operator lets one node go on alone with its data, as a new cluster.

// Data is what the member directory holds.
type Data int

const (
	// DataNone: there is no WAL.
	DataNone Data = iota
	// DataEmpty: a WAL with metadata and nothing else, left by a process that
	// died inside etcd's first start. No such member has ever sent a message.
	DataEmpty
	// DataWhole: a WAL with entries or a hard state; also used whenever a member runs in this
	// process, whatever is on its disk.
	DataWhole
)

// A View is the input of a decision besides the node's [State]: local facts about the node, and the answers of other
// nodes. A round's answers are used for one decision; afterwards [Seen.Fresh] is false for them. In the comments of the
// fields, "the member" is this node's etcd member.
type View struct {
	Own
	Data  Data
	Ready bool // the member has published its name through raft, which proves that a quorum has started

	EtcdCluster uint64 // etcd's IDs in the member directory, 0 if not known
	EtcdMember  uint64
	LogEnd      string // the last entry of the member's log, for display; "" while the member runs

	// End is the position of the last entry in the member's log. While the member runs, End instead holds the index of
	// the last committed entry, and raft's current term.
	End   Position
	Runs  bool // the member runs in this process
	Leads bool // the member runs and is the raft leader

	Removed bool // the cluster removed the member, or does not list the raft ID with which the member tried to join
	Refused bool // this process failed to start the member for a plan of the kind Enter, so the member never ran
	AtOnce  bool // an operator removes this node without waiting for a replacement
	// GiveUp is set if an operator has told this node to give up its data. The value identifies the cluster to join
	// afterwards. The caller of Decide has checked that no other node needs the data.
	GiveUp  Hash
	Lonely  bool // for 10 minutes, no member that knows a leader has answered
	Overdue bool // this node has waited to be admitted for [AppliesFor]

	// Unled is about the cluster that this node wants to join, or has joined (State.Home). It says for how long no
	// member of that cluster has reported a leader. It is 0 while a member reports one.
	Unled time.Duration

	// Blind says that neither DNS nor the application's Discover function has answered yet, so this node cannot know
	// whether other nodes exist. The field is used only if the join list names no machine.
	Blind bool

	// These fields are for finding damaged and old data. If Checked is false, the node does not heal, and does not
	// compare its data with that of other members.
	Checked bool // the member can report its log and compare its data
	// Log describes the member's log, or is nil if there is no log. The log is read after the round's answers have
	// arrived. Those answers mention entries of the other nodes' logs. The description includes this member's entries
	// at the same indexes, so that the logs can be compared.
	Log     *History
	Earlier []*Answer // the answers of the round before
	Check   *Check    // the member's checksum in the current comparison of all members' data
	Odd     bool      // [Compare] has found that the member's data differs from that of a majority
	Damaged string    // what is wrong with the member's files; empty if nothing is
	// The field Alone says that no other process seems to run with this node's ID. After the node finds that the
	// member's data is damaged or old, it watches for such a process for 3 s before it sets the field. Without this
	// wait, two running copies of one disk could both heal.
	Alone bool
	Now   time.Time // the wall clock; used only to keep two healings at least [HealsEvery] apart

	// NoRoom says why a copy of the cluster's database (see [CopySize]) does not fit on this node's disk. MakeRoom says
	// what the operator can do about it. Both are empty if the copy fits.
	NoRoom, MakeRoom string

	// CatchUp is the value of Plan.CatchUp in the previous plan. This node has announced that value in its answers to
	// other nodes during the whole round.
	CatchUp uint64
	// Salvage says that the member's log is damaged, but its database is intact. End is then the last entry that a
	// take-over can recover.
	Salvage bool
	// Word holds the additional facts that [MayTakeOver] needs. Decide uses them to check that a take-over would be
	// accepted, before it advises the operator to do a take-over.
	Word Word

	Seeds []Seed // the machines of the join list, each once
	Nodes []Seen // the other nodes; also any other process that answers with this node's ID
}

// A Seed is one machine of the join list, an address or a host name, with the node that
// answered there.
type Seed struct {
	// Addr is the machine's gossip address. If the join list gives a host name, Addr is one of that name's addresses
	// (the field At). The fields By and Fault describe the request to Addr.
	Addr  netip.AddrPort
	By    string        // ID of the node that answered a direct request there in this round, "" if none
	Fault Fault         // why no node answered
	Text  string        // the error of the request, for display
	For   time.Duration // how long the fields By and Fault have been unchanged; only for display and warnings

	Name     string           // the host name with its port; empty for an address
	Pending  bool             // DNS has not answered for the name yet
	At       []netip.AddrPort // the name's addresses as this node resolves them now; if none, Text says why
	All      []string         // IDs of all nodes that answered in this round at one of the name's addresses
	Loopback netip.Addr       // a loopback address that DNS gave for the name, and that is ignored; for display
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

// A Clash describes a TLS handshake with a node that has another cluster secret. It says which of the two nodes has the
// newer secret, and is zero if that is not known.
type Clash struct {
	Older bool // the other node uses a secret that this node has replaced
	Newer bool // the other node has proven that it once had this node's secret, and has replaced it

	// TookOver is set only if Newer is set. The other node's cluster may have replaced earlier clusters by take-overs.
	// TookOver lists those earlier clusters, each as its [Hash.Short]. The list was written when the secret changed,
	// so it lacks later take-overs.
	TookOver []string
}

// SilentFor is how long a node must fail to answer before it counts as silent.
const SilentFor = 60 * time.Second

// Seen is what is known of a node: its last answer, and how recent that answer is.
type Seen struct {
	ID     string         // node ID
	Addr   netip.AddrPort // where it was asked: the address of its cluster RPC
	Answer *Answer        // its last answer; nil if it never answered

	// Fresh says that Answer is the reply to a request of this round, as the request's nonce proves. An older answer
	// counts only for facts that are never undone, for example that a cluster exists, or that a roster was aborted.
	Fresh bool
	// Stable: the same process of the node, identified by its boot ID, has been answering for at least 500 ms.
	Stable bool
	// Silent: no answer for 60 s, and at least three requests failed.
	Silent bool

	Fault Fault         // why there is no fresh answer
	Text  string        // the error of the request, for display
	For   time.Duration // how long the node has not answered; for display and for MayTakeOver
	Clash Clash         // from the last handshake at Addr; kept while the node is silent
}

// Kind is what a [Plan] says to do.
type Kind string

const (
	// Wait: nothing to do; Plan.Waiting says what the node waits for.
	Wait Kind = "wait"
	// Pledge: promise to form a cluster only from Plan.Roster. The promise holds until a plan of the kind Release.
	Pledge Kind = "pledge"
	// Start: start a member for Plan.Roster with an empty member directory. Any old content of the directory is moved
	// aside; it was never part of a quorum.
	Start Kind = "start"
	// Settle: record that the member is part of a quorum.
	Settle Kind = "settle"
	// Abort: record that this node will not start a member for Plan.Roster, unless the other founders form that cluster
	// anyway.
	Abort Kind = "abort"
	// Release: end the pledge to Plan.Roster. This is safe, because this node's member for that roster has provably
	// never been part of a quorum. Stop the member if there is one, and move its directory aside.
	Release Kind = "release"
	// Join: ask to be admitted to an existing cluster. From then on this node never forms another
	// cluster.
	Join Kind = "join"
	// Enter: the cluster has admitted this node. Start a member under Plan.ID with an empty
	// directory.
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
	// Roster is the roster that the plan is about, if Kind is Pledge, Start, Abort or Release. With Abort, it may be a
	// roster to which the node never pledged itself. With Release, it is nil if the pledge has already ended.
	Roster *Roster
	// Evidence proves that a cluster exists, other than the one that this node has pledged to form. [Apply] records it
	// in the state, whatever the plan's Kind is.
	Evidence *Evidence
	Waiting  []Reason // what the node waits for, or why it is Blocked
	Notices  []Reason // warnings that block nothing

	Home Hash        // Join, Expel: the cluster that the node wants to join
	ID   RaftID      // Enter: the raft ID to use
	List []ListEntry // Enter: the cluster's members

	// Overtaken says that the plan is Expel or Blocked in favour of another machine's data. The cause is a take-over, a
	// cluster that was built anew, or a member that has committed entries which this member lacks. This process may
	// still hold locks, and the other side may already have granted the same locks to other processes. So the lock
	// holders in this process must be told at once.
	Overtaken bool

	// Unshared is set if the plan is Expel because of a take-over. It counts the entries at the end of this node's log
	// that are missing in the cluster to join (the field Home).
	Unshared uint64

	Damage string   // why the member must not run on its data: DamageFiles or another Damage constant
	Heals  bool     // Blocked: the node asks the leader to remove its member, so that it can heal
	Healed *Healing // Expel: the node gives up its data in order to heal
	Keep   Keep     // Expel: how long the old data is kept; empty if an earlier plan has decided that

	// CatchUp is for a voter that has stopped because it lacks committed entries. Such voters must restart in turns. If
	// they restarted together, they could elect a leader that lacks those entries. A value other than 0 announces to
	// the other nodes that this voter starts next, or has started. The value is the log index up to which the voter
	// must catch up.
	CatchUp uint64
	// Soon says that the next round should not be delayed, because its decision may stop or start the member.
	Soon bool

	took     []TookOver // the cluster's past take-overs, to save in State.TookOver; nil if no node has reported any
	yields   *Yield     // Blocked: which machine's data is preferred to ours; to be saved in State.Yields
	released bool       // the member no longer has to stay stopped for another machine's data: clear State.Yields

	etcdCluster, etcdMember uint64 // Settle: etcd's IDs, to be saved in the state
	doubt                   uint64 // this node's highest start counter that others saw, if above State.Starts
}

// A Reason explains a plan, as data. [Reason.Problem] turns it into text.
type Reason struct {
	Code   string         // stable, kebab-case
	Nodes  []NodeRef      // the nodes that it is about
	Addr   netip.AddrPort // the address that it is about
	Name   string         // the host name of the join list that it is about
	Have   int            // the actual count
	Want   int            // the required count
	Ours   string         // this node's value
	Theirs string         // the other node's value
	Roster Hash
	For    time.Duration // how long the condition has lasted, if known
	Cure   string        // advice for the operator, if it depends on the other nodes' data
}

// A NodeRef identifies a node in messages for operators.
type NodeRef struct {
	ID   string
	Name string         // "" if it never answered
	Addr netip.AddrPort // where it is reached
}

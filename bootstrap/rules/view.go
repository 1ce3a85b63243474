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
	// DataWhole: a WAL with entries or a hard state; also used whenever a member runs in this
	// process, whatever is on its disk.
	DataWhole
)

// A View is the input of a decision besides the node's [State]: local facts about the node, and
// the answers of other nodes. Each round asks every address once. A round's answers are used
// for one decision, and are no longer Fresh afterwards.
type View struct {
	Own
	Data  Data
	Ready bool // the member in this process has published its name through raft: a quorum has started

	EtcdCluster uint64 // etcd's IDs in the member directory, 0 if not known
	EtcdMember  uint64
	LogEnd      string // the last entry of the member's log, for display; "" while it runs

	End   Position // the last entry of its log. While the member runs: the last committed one, and raft's term
	Runs  bool     // the member runs in this process
	Leads bool     // the member runs and is the raft leader

	Removed bool // the cluster removed the member, or does not list it under the raft ID that it tried to join with
	Refused bool // the plan Enter failed in this process, so the member never ran
	AtOnce  bool // an operator removes this node without waiting for a replacement
	GiveUp  Hash // the cluster to join after an operator gave up this node's data. The caller has checked that no other node needs the data
	Lonely  bool // for 10 minutes no member with a leader has answered
	Overdue bool // this node has waited to be admitted for [AppliesFor]

	Unled time.Duration // for how long no member of State.Home has known a leader; 0 while one does

	// Blind says that the join list names no machine, and neither DNS nor Discover has answered
	// yet.
	Blind bool

	// These fields are for finding damaged and old data. If Checked is false, the node neither heals nor compares.
	Checked bool      // its member can report its log and compare its data
	Log     *History  // its log, read after the round, with its entries at the indexes that the answers name; nil without a log
	Earlier []*Answer // the answers of the round before
	Check   *Check    // its checksum in the current comparison of the members' data
	Odd     bool      // [Compare] has found that a majority contradicts its member's data
	Damaged string    // what is wrong with the member's files; empty if nothing is
	Alone   bool      // its data has counted as damaged or old for some seconds, and no other process with its ID has shown up
	Now     time.Time // the wall clock, only for [HealsEvery]

	// NoRoom says why a copy of [CopySize] bytes does not fit on this node's disk, and MakeRoom what to do about it.
	// Both are empty if it fits.
	NoRoom, MakeRoom string

	CatchUp uint64 // Plan.CatchUp of the previous plan, which other nodes could see during the whole round
	Salvage bool   // its log is damaged, but its database is whole. End is then the last entry that a take-over brings back
	Word    Word   // the input for [MayTakeOver], by which advice checks that a take-over would be accepted

	Seeds []Seed // the machines of the join list, each once
	Nodes []Seen // other nodes, and this one if another process answers with its ID
}

// A Seed is one machine of the join list, an address or a host name, with the node that
// answered there.
type Seed struct {
	Addr  netip.AddrPort // the configured gossip address; for a name, the entry of At that By or Fault describes
	By    string         // ID of the node that answered a direct request there in this round, "" if none
	Fault Fault          // why no node answered
	Text  string         // the error of the request, for display
	For   time.Duration  // how long By and Fault have been unchanged; for display, never for a decision

	Name     string           // the host name with its port; empty for an address
	Pending  bool             // DNS has not answered for the name yet
	At       []netip.AddrPort // the name's addresses as this node resolves them now; if none, Text says why
	All      []string         // IDs of all nodes that answered at one of At in this round
	Loopback netip.Addr       // a loopback address from DNS that was dropped; for display
}

// Fault is why a direct request got no answer.
type Fault string

const (
	FaultNone     Fault = ""
	FaultSilent   Fault = "silent"        // no connection, or no answer in time
	FaultSecret   Fault = "other-secret"  // TLS says that it has another secret or cluster name
	FaultStranger Fault = "stranger"      // something answers, but it is not a node of this cluster
	FaultVersion  Fault = "version"       // a node whose answer this build does not understand
	FaultDates    Fault = "dates"         // its certificate, or ours, is expired or not valid yet
	FaultLarge    Fault = "large-packets" // its port answers, but large packets do not pass
)

// A Clash says which of two nodes with different secrets has the newer one. It is zero if that is not known.
type Clash struct {
	Older bool // the other node shows a secret that this node has given up
	Newer bool // the other node has proven that it had this node's secret, and has given it up

	// TookOver lists, by [Hash.Short], the clusters that the other node's cluster had taken over from when it changed
	// the secret. It is set only with Newer.
	TookOver []string
}

// SilentFor is how long a node must fail to answer before it counts as silent.
const SilentFor = 60 * time.Second

// Seen is what is known of a node: its last answer, and how recent that answer is.
type Seen struct {
	ID     string         // node ID
	Addr   netip.AddrPort // where it was asked: the address of its cluster RPC
	Answer *Answer        // its last answer; nil if it never answered

	// Fresh says that the answer belongs to a request of this round, which its nonce proves. An older answer counts
	// only for facts that are never undone: that a cluster exists, and that a roster was aborted.
	Fresh bool
	// Stable: the node has had the same boot ID for at least 500 ms.
	Stable bool
	// Silent: no answer for 60 s, and at least three requests failed.
	Silent bool

	Fault Fault         // why there is no fresh answer
	Text  string        // the error of the request, for display
	For   time.Duration // how long it has been silent; for display and for MayTakeOver
	Clash Clash         // from the last handshake at Addr; kept while the node is silent
}

// Kind is what a [Plan] says to do.
type Kind string

const (
	// Wait: nothing to do; Plan.Waiting says what the node waits for.
	Wait Kind = "wait"
	// Pledge: bind this node to Roster, and to no other until it is released.
	Pledge Kind = "pledge"
	// Start: start a member for Roster with an empty member directory. Any old content was never
	// part of a quorum and is moved aside.
	Start Kind = "start"
	// Settle: record that the member is part of a quorum.
	Settle Kind = "settle"
	// Abort: record that this node will not start Roster, unless another founder is already a
	// member.
	Abort Kind = "abort"
	// Release: leave Roster. Its member was provably never part of a quorum: stop it
	// if there is one, and move its directory aside.
	Release Kind = "release"
	// Join: ask to be admitted to an existing cluster. From then on this node never forms another
	// cluster.
	Join Kind = "join"
	// Enter: the cluster has admitted this node. Start a member under Plan.ID with an empty
	// directory.
	Enter Kind = "enter"
	// Expel: the cluster has removed this node, or its raft ID must not be used again. Stop the
	// member if it runs and keep its directory under another name. The node may apply again.
	Expel Kind = "expel"
	// Restart: run the member from its directory, or keep it running. No other node need be asked.
	Restart Kind = "restart"
	// Blocked: stop the member if it runs and do nothing; a person must act.
	Blocked Kind = "blocked"
)

// Kinds are all kinds of plan.
var Kinds = []Kind{Wait, Pledge, Start, Settle, Abort, Release, Join, Enter, Expel, Restart, Blocked}

// A Plan is what a node does next. It is carried out in this order: [Apply] it to the state,
// save the state if it has changed, then act.
type Plan struct {
	Kind     Kind
	Roster   *Roster   // Pledge, Start, Abort, Release: the roster concerned. Abort may name a roster to which the node never pledged itself
	Evidence *Evidence // proof of a cluster other than the pledged one; saved whatever Kind is
	Waiting  []Reason  // what the node waits for, or why it is Blocked
	Notices  []Reason  // warnings that block nothing

	Home Hash        // Join, Expel: the cluster that the node wants to join
	ID   RaftID      // Enter: the raft ID to use
	List []ListEntry // Enter: the cluster's members

	// Overtaken says that Expel or Blocked follows from a take-over. Other processes may already
	// hold the locks that this process holds, so the local holders must be told at once.
	Overtaken bool

	// Unshared is how many entries at the end of this node's log the cluster in Home lacks, if Expel follows
	// from a take-over.
	Unshared uint64

	Damage string   // why the member must not run on its data: DamageFiles and the like
	Heals  bool     // Blocked: the node asks the leader to remove its member
	Healed *Healing // Expel: the node gives up its data in order to heal
	Keep   Keep     // Expel: how long the old data is kept; empty if an earlier plan has decided that

	// CatchUp is not 0 if a voter that has stopped because it lacks committed entries announces that it will start
	// next, or has started. Such voters take turns, so that they cannot elect one of themselves. It is the index up to
	// which the voter must catch up.
	CatchUp uint64
	// Soon says that the next round may stop or start the member, and should not be put off.
	Soon bool

	took     []TookOver // the take-overs of the node's cluster after this plan; nil if no answer has them
	yields   *Yield     // Blocked: the record of the stop, to be saved in State.Yields
	released bool       // the node no longer yields to another cluster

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
	Cure   string        // advice that depends on what the other nodes have
}

// A NodeRef identifies a node in messages for operators.
type NodeRef struct {
	ID   string
	Name string         // "" if it never answered
	Addr netip.AddrPort // where it is reached
}

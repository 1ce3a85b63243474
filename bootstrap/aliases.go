package bootstrap

import (
	"github.com/quorate/quorate/bootstrap/gossip"
	"github.com/quorate/quorate/bootstrap/rules"
)

// Types of [rules] and [gossip] that a caller of the [Driver] needs.
type (
	Answer    = rules.Answer
	Founder   = rules.Founder
	Hash      = rules.Hash
	KnownNode = rules.KnownNode
	Leading   = rules.Leading
	ListEntry = rules.ListEntry
	Own       = rules.Own
	Position  = rules.Position
	Ports     = rules.Ports
	Raft      = rules.Raft
	RaftID    = rules.RaftID
	Roster    = rules.Roster
	State     = rules.State
	Step      = rules.Step

	Gate         = gossip.Gate
	Gossip       = gossip.Gossip
	GossipConfig = gossip.Config
	Peer         = gossip.Peer
)

// Constants of [rules] that a caller of the [Driver] needs.
const (
	Blocked       = rules.Blocked
	DataEmpty     = rules.DataEmpty
	DataWhole     = rules.DataWhole
	FaultSilent   = rules.FaultSilent
	Join          = rules.Join
	MaxVoters     = rules.MaxVoters
	Restart       = rules.Restart
	Settle        = rules.Settle
	Start         = rules.Start
	StepAdmit     = rules.StepAdmit
	StepHandOn    = rules.StepHandOn
	StepPromote   = rules.StepPromote
	StepRemove    = rules.StepRemove
	StepReturned  = rules.StepReturned
	StepVoters    = rules.StepVoters
	StepDatabases = rules.StepDatabases
)

// Errors of [rules] that this package returns.
var (
	ErrPort         = rules.ErrPort
	ErrStateDamaged = rules.ErrStateDamaged
)

// NewState is [rules.NewState].
func NewState() State { return rules.NewState() }

// NewBoot is [rules.NewBoot].
func NewBoot() string { return rules.NewBoot() }

// Begin is [rules.Begin].
func Begin(s State, boot string, d rules.Data) State { return rules.Begin(s, boot, d) }

// Grow is [rules.Grow].
func Grow(s State) State { return rules.Grow(s) }

// SafeToGoOn is [rules.SafeToGoOn].
func SafeToGoOn(l []ListEntry, id RaftID, want int) bool { return rules.SafeToGoOn(l, id, want) }

// StartGossip is [gossip.Start].
func StartGossip(cfg GossipConfig) (*Gossip, error) { return gossip.Start(cfg) }

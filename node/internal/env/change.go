package env

import "context"

// A Scope describes which parts of the node a Change stops.
type Scope int

const (
	// WholeNode stops the state loop, the driver, the member, gossip and the cluster RPC.
	WholeNode Scope = iota
	// OnlySecrets stops nothing if it can, and is otherwise like WholeNode. Apply must write only the secrets in
	// paired.json, and may run twice.
	OnlySecrets
	// OnlyMember stops the member of a single node, and Apply commits a restore. The node stays
	// in the phase Running. EndHolds and Undo do not apply.
	OnlyMember
)

// A Change describes one call of the core's Change. All fields except Why are optional.
type Change struct {
	Why   string // for the event and the log: "this machine has a new address"
	Scope Scope

	// Check runs before anything stops, while no other Change runs and nobody uses the data (see
	// the core's LockData). An error ends the call, and nothing has changed.
	Check func() error

	// DryRun ends the call after Check.
	DryRun bool

	// EndHolds ends the locks and other holds of this process and its callers, and makes their calls
	// wait. Set it if the node's data is replaced. If it is false, leases and locks stay if the
	// node is back within their TTL.
	EndHolds bool

	// Apply changes the files in the data directory. The parts in Scope have stopped, and the directory is
	// still locked. ctx is done with the node. Even if Apply fails, the node restarts, with whatever the
	// directory then holds. Apply must not call LockData.
	Apply func(ctx context.Context) error

	// Undo reverts Apply if the node cannot restart after it. If Undo is nil and the restart fails,
	// the node stops.
	Undo func() error
}

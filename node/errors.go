package node

import (
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/apps"
	"github.com/quorate/quorate/node/internal/datadir"
	"github.com/quorate/quorate/node/internal/env"
	"github.com/quorate/quorate/node/internal/pairer"
	"github.com/quorate/quorate/node/internal/rekey"
	"github.com/quorate/quorate/node/internal/sockets"
	"github.com/quorate/quorate/recipes"
)

// A Problem is something that an operator may have to fix. It has the same fields
// everywhere. Code is a stable kebab-case identifier, What says what is wrong,
// Why gives the cause as far as it is known, and Do says what to do next.
// The problem key-failing of a service also has a Subject, the name of that service. That of program-problem is
// the name that [Node.SetProblem] got.
type Problem = problem.Problem

// Error is an error that carries a Problem. errors.Is finds the sentinel that
// it wraps, and errors.As finds the Error itself.
type Error = problem.Error

// The sentinels that this package's errors wrap. docs/errors.md is generated
// from these comments.
var (
	// ErrConfig: Start refused a Config that contradicts itself.
	// Why: a field that another field requires is missing, or a value cannot be used; the text names the field.
	// Do: fix that field; Start has changed nothing.
	ErrConfig = env.ErrConfig

	// ErrClosed: the node was closed. It is recipes.ErrClosed, so it also matches the errors of the node's recipes.
	// Why: Close was called, perhaps for the second time.
	// Do: start a new node.
	ErrClosed = recipes.ErrClosed

	// ErrInUse: another process, or another node in this process, uses the data directory or the socket.
	// Why: a second copy was started, or the first has not ended yet.
	// Do: stop the other process or node, or give this node a directory of its own.
	ErrInUse = datadir.ErrInUse

	// ErrDataDir: Start refused the data directory.
	// Why: it cannot be written, is accessible to other users, has no state file, or is a clone of a running node's.
	// Do: what the text says; never delete a directory to avoid this error, since it may hold acknowledged data.
	ErrDataDir = datadir.ErrRefused

	// ErrSocket: a socket cannot be used, or nothing responds there.
	// Why: the path is too long or in use; for Dial and Remote, no node listens on it.
	// Do: give another path, or start the node first.
	ErrSocket = sockets.ErrUnusable

	// ErrNoQuorum: a call ended while no majority of the voters could be reached.
	// Why: too many nodes are down or cut off; the text names them.
	// Do: see which nodes are missing with `peer status`, and start or reconnect them.
	ErrNoQuorum = recipes.ErrNoQuorum

	// ErrMembers: a membership change was refused.
	// Why: the node to remove still runs, the others need it for a majority, or there is no such member.
	// Do: follow the error's advice; `peer member ls` shows the members, and which of them may be
	// switched off.
	ErrMembers = env.ErrMembers

	// ErrSnapshot: a snapshot cannot be taken, read or removed.
	// Why: there is no such file, it is corrupt or truncated, or the node has no data yet.
	// Do: what the text says; `peer snapshot ls` lists the existing snapshots.
	ErrSnapshot = embed.ErrSnapshot

	// ErrApp: a call about an application was refused.
	// Why: there is no application of that name, it still has leases, or its certificates come from a CA of your own.
	// Do: what the text says; `peer app ls` lists the applications.
	ErrApp = apps.ErrApp

	// ErrRestartProcess: the member on this data directory died in this process.
	// Why: after a failure that etcd cannot survive, its goroutines stay until the process exits.
	// Do: restart the process; only a new process can open the directory.
	ErrRestartProcess = embed.ErrRestartProcess
)

var (
	// ErrPairing: Invite, Accept or Unpair was refused, and the node is unchanged.
	// Why: the code is mistyped, wrong or expired; no machine answers to it; or this machine has data or is not alone.
	// Do: what the text says; `peer invite` on the other machine makes a new code.
	ErrPairing = pairer.ErrPairing
)

// ErrSecretChange: a secret rotation was refused, or did not finish.
// Why: a machine is off or is not paired, or another change is running; the text says which.
// Do: what the text says, and change the secret again; the machines keep working together meanwhile.
var ErrSecretChange = rekey.ErrSecretChange

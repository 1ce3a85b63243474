package core

import (
	"cmp"
	"context"
	"log/slog"
	"net/netip"
	"os"
	"slices"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/observe"
	"github.com/quorate/quorate/internal/pki"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/datadir"
	"github.com/quorate/quorate/node/internal/identity"
)

// Config is a node.Config that has been checked. Package node documents the fields.
type Config struct {
	Name, Cluster      string
	Join               []string
	Discover           func(context.Context) ([]string, error)
	StartAlone, Client bool
	NoHeal             bool
	Voters             int
	Secret, AlsoTrust  identity.Source
	Listen, Advertise  string
	Ports              bootstrap.Ports // 0 means any free port

	DataDir, WALDir     string
	Database            int64 // 0 unless it is above the default
	LargeRequests       bool  // an application has raised its limits
	Socket, SocketGroup string
	Files               FilesConfig
	OwnTLS              *pki.Own // nil if the certificates are derived

	Timing                                 Timing
	TTL, CertLifetime, CloseTimeout, Drain time.Duration

	Logger         *slog.Logger
	TracerProvider trace.TracerProvider
	Meter          *observe.Meter // of the work of this process, and of those that use its sockets
	OnFatal        func(error)
	EtcdConfig     func(*embed.EtcdConfig)

	AllowUntestedEtcd bool
}

// Timing has the fields of node.Timing, which documents them.
type Timing struct {
	Tick, Election time.Duration
}

// DefaultTiming returns the timing of a node of a cluster, or of a single node.
func DefaultTiming(inCluster bool) Timing {
	if inCluster {
		return Timing{Tick: 100 * time.Millisecond, Election: time.Second}
	}
	return Timing{Tick: 20 * time.Millisecond, Election: 100 * time.Millisecond}
}

// PortsAt returns the three ports from base on. 0 stands for the usual base.
func PortsAt(base int) bootstrap.Ports { return bootstrap.PortsFrom(cmp.Or(base, bootstrap.BasePort)) }

// RefuseConfig returns an error that wraps ErrConfig.
func RefuseConfig(what, why, do string) error {
	return problem.Refuse(ErrConfig, "config", what, why, do)
}

// Dir returns the data directory. Its path is empty if it is temporary.
func (c *Config) Dir() datadir.Dir { return datadir.Dir{Path: c.DataDir, WAL: c.WALDir} }

// ControlSocket returns the path of the control socket. It is empty if the socket will be in a temporary
// directory.
func (c *Config) ControlSocket() string {
	if c.Socket != "" || c.DataDir == "" {
		return c.Socket
	}
	return c.Dir().Socket()
}

// ClusterName is the name from which keys are derived. A single node has one too.
func (c *Config) ClusterName() string { return cmp.Or(c.Cluster, singleCluster) }

// singleCluster is the cluster name of a single node.
const singleCluster = "single"

// JoinList reads Join. "*" stands for what Discover finds.
func (c *Config) JoinList() (bootstrap.JoinList, error) {
	entries := c.Join
	if c.Discover != nil {
		entries = slices.DeleteFunc(slices.Clone(entries), func(e string) bool { return e == rules.OpenList })
	}
	return bootstrap.ParseJoin(entries, c.Ports.Gossip)
}

// Search says how to find the machines whose addresses are not in the list. resolve is nil except in tests.
func (c *Config) Search(list bootstrap.JoinList, resolve func(context.Context, string) ([]netip.Addr, error)) bootstrap.Search {
	return bootstrap.Search{Names: list.Names, Pools: list.Pools, Discover: c.Discover, Resolve: resolve}
}

// Is returns the host name in the list that stands for this node, or "".
func (c *Config) Is(list bootstrap.JoinList, port int) string {
	host, _ := os.Hostname() // if this fails, only Name is compared
	return list.Is(port, c.Name, host)
}

// namedPorts returns the gossip port of each expected machine whose address is not in the list.
func (c *Config) namedPorts(list bootstrap.JoinList, own int) []uint16 {
	if list.Machines() == 0 {
		return slices.Repeat([]uint16{uint16(own)}, c.Voters)
	}
	var ports []uint16
	for _, n := range list.Names {
		ports = append(ports, n.Port)
	}
	return ports
}

// A Setup holds the values that a Change may replace while other goroutines read them. A Setup never
// changes once it is published.
type Setup struct {
	Config   Config         // as the program gave it, with what paired.json adds
	Paired   bool           // Config comes from paired.json
	File     datadir.Paired // the content of paired.json; zero unless the node is paired
	Cluster  *Cluster       // nil for a single node, and early in Start
	id       string         // the node ID
	replaced chan struct{}  // closed when the next Setup is published
}

// Setup returns the values in force.
func (n *Core) Setup() *Setup { return n.now.Load() }

// publish replaces the Setup by a changed copy. The caller must hold the turn.
func (n *Core) publish(change func(*Setup)) {
	next := *n.Setup()
	change(&next)
	next.replaced = make(chan struct{})
	close(n.now.Swap(&next).replaced)
}

// Config returns the configuration in force. Pairing changes Join, Discover, Cluster, Secret, AlsoTrust,
// StartAlone, Voters, Timing and the ports.
func (n *Core) Config() *Config { return &n.Setup().Config }

// ID returns the node ID. It changes when the node gives up its data to join another cluster.
func (n *Core) ID() string { return n.Setup().id }

// Cluster returns nil for a single node. Outside the state loop a restart may change the result at any
// time, so call it once and keep the result. The methods of a stopped cluster's parts can still be
// called, and return their last state.
func (n *Core) Cluster() *Cluster { return n.Setup().Cluster }

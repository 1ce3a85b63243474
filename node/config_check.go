package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/osdep"
	"github.com/quorate/quorate/internal/pki"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/problem/field"
	"github.com/quorate/quorate/internal/process"
	"github.com/quorate/quorate/node/internal/address"
	"github.com/quorate/quorate/node/internal/apps"
	"github.com/quorate/quorate/node/internal/env"
	"github.com/quorate/quorate/node/internal/replace"
	"github.com/quorate/quorate/node/internal/sockets"
)

// Check returns the configuration with its defaults filled in, or the error
// that [Start] would find in the configuration itself. It touches no file and
// no network, so Start may still fail on a file or on the network.
func (c Config) Check() (Config, error) {
	err := c.check()
	return c, err
}

const (
	defaultTTL          = 10 * time.Second
	minTTL              = 2 * time.Second
	defaultCloseTimeout = 10 * time.Second
	minCertLifetime     = time.Hour
)

// check fills in defaults and validates c. It touches no file.
func (c *Config) check() error {
	c.setDefaults()
	steps := []func() error{
		c.checkEtcdVersion,
		c.resolvePaths,
		c.Files.check,
		c.checkDependencies,
		c.checkRanges,
		c.checkSocketPath,
		c.checkLocations,
		c.checkApps,
		c.checkKind,
	}
	for _, step := range steps {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

func (c *Config) setDefaults() {
	if c.Discover != nil && len(c.Join) == 0 {
		c.Join = []string{"*"} // a node of a cluster always has a list, even one that names no machine
	}
	if c.Name == "" {
		h, err := os.Hostname()
		if err != nil || h == "" {
			h = "localhost"
		}
		c.Name = h
	}
	if c.TTL == 0 {
		c.TTL = defaultTTL
	}
	if c.Timing == (Timing{}) {
		c.Timing = Timing(env.DefaultTiming(len(c.Join) > 0))
	}
	if c.CloseTimeout == 0 {
		c.CloseTimeout = defaultCloseTimeout
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
}

func (c *Config) resolvePaths() error {
	for _, path := range c.RequirePaths {
		if !filepath.IsAbs(path) {
			return configError(fmt.Sprintf(field.RequirePaths+" has %q", path), "it is not an absolute path", "write the whole path of a file on the volume")
		}
	}
	for _, p := range []*string{&c.DataDir, &c.WALDir, &c.Socket, &c.Snapshots.EncryptTo} {
		if *p == "" {
			continue
		}
		abs, err := filepath.Abs(*p)
		if err != nil {
			return fmt.Errorf("resolve %s: %w", *p, err)
		}
		*p = abs
	}
	return nil
}

// checkDependencies rejects fields that are set without another that they need.
func (c *Config) checkDependencies() error {
	switch {
	case c.Client && len(c.Join) == 0:
		return configError(field.Client+" is set without "+field.Join, "a client has no data, and finds the members by that list",
			`set "`+field.Join+`" to the same list as on the members, or remove "`+field.Client+`"`)
	case c.WALDir != "" && c.DataDir == "":
		return configError(field.WALDir+" is set without "+field.DataDir,
			"a node without "+field.DataDir+" is temporary, so its WAL cannot be kept", "set "+field.DataDir)
	case c.Snapshots.EncryptTo != "" && c.CopySnapshot == nil:
		return configError(field.EncryptTo+" is set without "+field.CopySnapshot,
			"only copies are encrypted, and not the snapshots in "+field.DataDir, "set "+field.CopySnapshot)
	case c.SocketGroup != "" && c.Socket == "":
		return configError(field.SocketGroup+" is set without "+field.Socket, "the socket would be in "+field.DataDir+", which other users cannot access",
			"set "+field.Socket+" to a path in a dedicated directory, such as /run/peer/peer.sock")
	}
	return nil
}

// checkRanges validates sizes and durations.
func (c *Config) checkRanges() error {
	switch t := c.Timing; {
	case c.Database != 0 && (c.Database < rules.DefaultDatabase || c.Database > rules.MaxDatabase):
		return configError(fmt.Sprintf(field.Database+" is %d MiB", c.Database>>20),
			"the range is 512 MiB to 8 GiB, which is also the maximum that etcd recommends",
			"set "+field.Database+" within that range, or leave it unset for 512 MiB")
	case c.TTL < minTTL || c.TTL%time.Second != 0:
		return configError(fmt.Sprintf(field.TTL+" is %v", c.TTL),
			"leases last whole seconds, and under 2 s an election alone would expire them", `set "`+field.TTL+`" to 2s or more, in whole seconds`)
	case !t.isValid():
		return configError(fmt.Sprintf(field.Timing+" is %v and %v", t.Tick, t.Election),
			field.Election+" must be 5 to 500 times "+field.Tick+" and at most 50s, "+field.Tick+" at least 1ms, both in whole milliseconds",
			"leave "+field.Timing+" zero, or set both")
	case c.CertLifetime != 0 && !c.TLS.isZero():
		return configError(field.CertLifetime+" is set together with "+field.TLS,
			"certificates of your own are not renewed by the node", "remove one of the two")
	case c.CertLifetime != 0 && c.CertLifetime < minCertLifetime:
		return configError(fmt.Sprintf(field.CertLifetime+" is %v", c.CertLifetime),
			"the certificates would expire before they could safely be renewed", "set "+field.CertLifetime+" to 1h or more, or leave it zero")
	case c.Drain < 0:
		return configError(fmt.Sprintf("Drain is %v", c.Drain), "a duration cannot be negative", "leave Drain zero, so that handlers are cancelled immediately")
	case c.CloseTimeout < 0:
		return configError(fmt.Sprintf("CloseTimeout is %v", c.CloseTimeout), "a timeout cannot be negative", "leave CloseTimeout zero for 10s")
	}
	return nil
}

func (t Timing) isValid() bool {
	wholeMillis := t.Tick%time.Millisecond == 0 && t.Election%time.Millisecond == 0
	inRange := t.Tick >= time.Millisecond && t.Election <= 50*time.Second
	inProportion := t.Election >= 5*t.Tick && t.Election <= 500*t.Tick
	return wholeMillis && inRange && inProportion
}

func (c *Config) checkSocketPath() error {
	control := c.toEnv().ControlSocket()
	if control == "" {
		return nil
	}
	_, err := sockets.Locate(control)
	return err
}

func (c *Config) checkApps() error {
	return apps.Check(c.apps(), c.toEnv(), c.ZooKeeper != nil)
}

// copier returns CopySnapshot as package backup takes it, or nil.
func (c *Config) copier() func(context.Context, replace.Snapshot) error {
	copySnapshot := c.CopySnapshot
	if copySnapshot == nil {
		return nil
	}
	return func(ctx context.Context, s replace.Snapshot) error { return copySnapshot(ctx, SnapshotInfo(s)) }
}

func configError(what, why, do string) error { return env.RefuseConfig(what, why, do) }

func (c *FilesConfig) check() (err error) {
	if osdep.Windows {
		c.Space = -1 // calls report that files are unsupported
	}
	if c.Rate > 0 && c.Rate < 128<<10 {
		return configError(fmt.Sprintf(field.FilesRate+" is %d bytes a second", c.Rate), "files would be copied too slowly",
			"set it to 128 KiB or more, or omit it for 40 MiB")
	}
	if c.Dir != "" {
		c.Dir, err = filepath.Abs(c.Dir)
	}
	return err
}

// checkLocations rejects conflicting paths, which Start would notice only after creating some of them.
func (c *Config) checkLocations() error {
	dirs := []struct{ field, path string }{{field.DataDir, c.DataDir}, {field.WALDir, c.WALDir}, {field.FilesDir, c.Files.Dir}}
	if c.Files.Space < 0 { // the directory is not used
		dirs = dirs[:2]
	}
	for _, d := range dirs[1:] {
		if d.path != "" && d.path == c.DataDir {
			return configError(d.field+" is the same directory as "+field.DataDir, "each of the two is locked for one purpose",
				"remove "+d.field+", or set it to a separate directory")
		}
	}
	if c.Socket == "" {
		return nil
	}
	if len(c.Apps) > 0 {
		dirs = append(dirs, struct{ field, path string }{"the directory for the sockets of " + field.Apps, filepath.Join(filepath.Dir(c.Socket), apps.Dir)})
	}
	for _, socket := range []string{c.Socket, filepath.Join(filepath.Dir(c.Socket), sockets.EtcdName)} {
		for _, d := range dirs {
			if strings.HasPrefix(d.path+"/", socket+"/") {
				return configError(field.Socket+" puts a socket at "+socket, d.field+" needs a directory there",
					"set "+field.Socket+" to a file in a dedicated directory, such as /run/peer/peer.sock")
			}
		}
	}
	return nil
}

// checkKind refuses fields that do not fit the kind of node: single, or part of
// a cluster.
func (c *Config) checkKind() error {
	if len(c.Join) == 0 {
		return c.checkSingle()
	}
	list, listErr := c.toEnv().JoinList()
	if c.Voters == 0 {
		c.Voters = list.Machines()
	}
	if c.Voters == 0 && c.Client { // a client forms no cluster, and any member can serve it
		c.Voters = 1
	}
	oneHostName := len(list.Names) == 1 && len(c.Join) == 1 && c.Discover == nil
	switch {
	case c.Cluster == "":
		return configError(field.Join+" is set without "+field.Cluster, "the name keeps clusters on one network apart",
			"set "+field.Cluster+", to the same name on all nodes")
	case c.Secret.read == nil:
		return configError(field.Join+" is set without "+field.Secret, "nodes use the secret to authenticate each other",
			"make one with peer secret new or NewSecret, and set "+field.Secret+" on all nodes")
	case c.DataDir == "" && !c.Client:
		return configError(field.Join+" is set without "+field.DataDir,
			"a node of a cluster must remember on disk which cluster it agreed to form", "set "+field.DataDir+", such as /var/lib/peer")
	case c.BasePort != 0 && c.Ports != nil:
		return configError(field.BasePort+" is set together with "+field.Ports, "both set the same ports", "remove one of the two")
	case c.BasePort < 0 || c.BasePort > 65532:
		return configError(fmt.Sprintf(field.BasePort+" is %d", c.BasePort), "the two ports after it must exist too",
			"set it to a value from 1 to 65532, or leave it zero for 4780")
	case listErr != nil:
		return listErr
	case c.Voters == 0:
		return configError(field.Join+" names no machine, and "+field.Voters+" is not set", "the nodes cannot know how many of them form the cluster",
			"set "+field.Voters+" to 3 on all nodes, and start at most 5 until the cluster has formed")
	case oneHostName && !c.Client:
		name := list.Names[0].Host
		return configError(field.Join+" has only the host name "+name, "a name stands for one machine; does this one resolve to all of them?",
			"if it does, write dns:"+strings.TrimSpace(c.Join[0])+
				" and set "+field.Voters+"; if not, list the names of all machines, or write the address of the only one")
	case c.Voters < 1 || c.Voters > rules.MaxVoters:
		return configError(fmt.Sprintf(field.Voters+" is %d", c.Voters),
			fmt.Sprintf("every write waits for a majority of the voters, so the allowed range is 1 to %d", rules.MaxVoters), votersAdvice(list.Machines()))
	}
	if osdep.Windows && !c.Client && !address.Listen(c.Listen, list.Addrs).IsLoopback() {
		return problem.RefuseCause(ErrConfig, errors.ErrUnsupported, "config", "a node on Windows cannot be a member beside other machines",
			osdep.NoMemberWhy, `set "`+field.Client+`" to use their cluster, or list only loopback addresses in "`+field.Join+`"`)
	}
	if err := pki.CheckCluster(c.Cluster); err != nil {
		return err
	}
	return c.checkAddresses(list)
}

func (c *Config) checkAddresses(list bootstrap.JoinList) error {
	own := bootstrap.OwnAddr{Explicit: c.Advertise, Seeds: list.Addrs}
	var err error
	if c.Listen != "" {
		if own.Listen, err = netip.ParseAddr(c.Listen); err != nil {
			return configError(fmt.Sprintf(field.Listen+" is %q", c.Listen), err.Error(),
				"set "+field.Listen+" to an IP address of this machine, or leave it empty")
		}
	}
	if err := c.toEnv().Ports.Check(); err != nil {
		return err
	}
	return address.Check(own)
}

// votersAdvice returns advice on Voters for a Join list of that length.
func votersAdvice(join int) string {
	switch majority := join/2 + 1; {
	case majority <= 3:
		return "set " + field.Voters + " to 3, or 5 to survive two failures"
	case majority <= rules.MaxVoters:
		return fmt.Sprintf("set "+field.Voters+" to %d on all nodes; they serve all other nodes", majority|1)
	}
	return fmt.Sprintf("set "+field.Voters+" to %d and shorten "+field.Join+" to at most %d addresses, on all nodes",
		rules.MaxVoters, 2*rules.MaxVoters-1)
}

func (c *Config) checkSingle() error {
	for _, f := range []struct {
		name string
		set  bool
	}{
		{field.Cluster, c.Cluster != ""},
		{field.Secret, c.Secret.read != nil},
		{field.AlsoTrust, c.AlsoTrust.read != nil},
		{field.StartAlone, c.StartAlone},
		{field.Voters, c.Voters != 0},
		{field.Listen, c.Listen != ""},
		{field.Advertise, c.Advertise != ""},
		{field.BasePort, c.BasePort != 0},
		{field.Ports, c.Ports != nil},
		{field.LeaveOnClose, c.LeaveOnClose},
	} {
		if f.set {
			return configError(f.name+" is set without "+field.Join,
				"a node without "+field.Join+" is standalone, so three such nodes would be three separate clusters",
				`set "`+field.Join+`" to the addresses of all nodes, or remove `+f.name)
		}
	}
	return nil
}

// checkEtcdVersion refuses an etcd that may convert the data, before anything opens it.
func (c *Config) checkEtcdVersion() error {
	refusal, refused := errors.AsType[*Error](embed.CheckEtcdVersion())
	if !refused || c.AllowUntestedEtcd || c.Client {
		return nil
	}
	return &Error{Problem: refusal.Problem, Err: errors.Join(ErrConfig, refusal.Err)}
}

// checkAddressSpace refuses a database quota that this process cannot map. A node that has run before only warns, since
// its data may need that quota.
func (c *Config) checkAddressSpace() error {
	why := process.ExplainLargeDatabase(c.Database)
	switch {
	case why == "" || c.Client:
	case c.DataDir == "" || !c.toEnv().Dir().HasState():
		return configError(fmt.Sprintf(field.Database+" is %d MiB", c.Database>>20), why, "leave "+field.Database+" unset on all nodes, or use a 64-bit build")
	case c.Logger != nil:
		c.Logger.Warn("the database quota is too large for this platform", "why", why, "do", "lower it on all nodes, or use a 64-bit build")
	}
	return nil
}

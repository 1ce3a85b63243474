// Package apps lets other programs, called applications, use the cluster as their etcd. The package manages each
// application's sockets, ports, files and certificates on this node. Package tenant confines each application to its
// own keys, and package appport implements the TCP port of an application.
package apps

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"regexp"
	"slices"
	"time"

	"github.com/quorate/quorate/internal/bounds"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/problem/field"
	"github.com/quorate/quorate/node/internal/address"
	"github.com/quorate/quorate/node/internal/env"
	"github.com/quorate/quorate/node/internal/sockets"
)

// Config has the fields of node.App, which documents them.
type Config struct {
	Name   string
	Port   int
	Listen string
	Group  string
	Quota  int64
	Files  int64

	CAFile, CertFile, KeyFile string
	PasswordFile              string
	Plain                     string
	ZooKeeper                 int
	ZooKeeperMaxRequest       int64
	ZooKeeperMaxSession       time.Duration

	Advertise  string
	Moving     bool
	MaxRequest int64
	MaxTxnOps  int
}

const (
	defaultQuota = 64 << 20
	minQuota     = 64 << 10
)

// Dir is the name of the directory for the sockets of all applications. It is beside the control socket.
const Dir = "apps"

// validName matches the valid names of applications. A name becomes part of paths, keys and
// certificates.
var validName = regexp.MustCompile(`^[a-z0-9][a-z0-9-]{0,31}$`)

const nameRule = "use 1 to 32 characters from a-z, 0-9 and -, and begin with a letter or digit"

func (cfg Config) quota() int64 { return cmp.Or(cfg.Quota, defaultQuota) }

// RaiseLimits reports whether an application takes larger requests than an etcd does by default.
func RaiseLimits(all []Config) bool {
	return slices.ContainsFunc(all, func(a Config) bool {
		return a.MaxRequest > bounds.DefaultRequestBytes || a.MaxTxnOps > bounds.DefaultTxnOps
	})
}

// ports returns the numbers of the application's ports.
func (cfg Config) ports() []int {
	return slices.DeleteFunc([]int{cfg.Port, cfg.ZooKeeper}, func(port int) bool { return port == 0 })
}

// addr is where a port listens. It is not valid if Listen is not an IP address.
func (cfg Config) addr(port int) netip.AddrPort {
	ip, _ := netip.ParseAddr(cmp.Or(cfg.Listen, address.Loopback))
	return netip.AddrPortFrom(ip.Unmap(), uint16(port))
}

// isPublic reports whether other machines may reach the ports.
func (cfg Config) isPublic() bool { return len(cfg.ports()) > 0 && !cfg.addr(0).Addr().IsLoopback() }

// Check rejects applications that contradict themselves, each other or the node. zooKeeper is true if the program has a
// server for that protocol.
func Check(all []Config, c *env.Config, zooKeeper bool) error {
	for i, a := range all {
		if err := a.check(c); err != nil {
			return err
		}
		if a.ZooKeeper != 0 && !zooKeeper {
			return env.RefuseConfig(field.Apps+" has "+a.Name+" with a port for ZooKeeper, and the program has no server for it",
				"a program links that server only if it asks for it",
				"import github.com/quorate/quorate/zookeeper, and set Config.ZooKeeper = zookeeper.Serve")
		}
		for _, b := range all[:i] {
			x, y := a.addr(0).Addr(), b.addr(0).Addr()
			shared := slices.DeleteFunc(a.ports(), func(port int) bool { return !slices.Contains(b.ports(), port) })
			switch {
			case a.Name == b.Name:
				return env.RefuseConfig(field.Apps+" has "+a.Name+" twice", "the name decides which keys an application gets",
					"remove one, or give it another name")
			case len(shared) > 0 && (x == y || x.IsUnspecified() || y.IsUnspecified()):
				return env.RefuseConfig(fmt.Sprintf(field.Apps+" has port %d for both %s and %s", shared[0], b.Name, a.Name),
					"the node recognises an application by its port", "give each its own port")
			}
		}
	}
	return nil
}

func (cfg Config) check(c *env.Config) error {
	prefix := field.Apps + " has " + cfg.Name + " with "
	switch {
	case !validName.MatchString(cfg.Name):
		return env.RefuseConfig(fmt.Sprintf(field.Apps+" has an application called %q", cfg.Name), "its name becomes a part of paths and keys", nameRule)
	case cfg.Port < 0 || cfg.Port > 65535:
		return env.RefuseConfig(fmt.Sprintf("%sport %d", prefix, cfg.Port), "a port must be in the range 1 to 65535", "set another port, such as 2379")
	case cfg.ZooKeeper < 0 || cfg.ZooKeeper > 65535:
		return env.RefuseConfig(fmt.Sprintf("%sport %d", prefix, cfg.ZooKeeper), "a port must be in the range 1 to 65535", "set another port, such as 2181")
	case cfg.Port != 0 && cfg.Port == cfg.ZooKeeper:
		return env.RefuseConfig(fmt.Sprintf("%sport %d twice", prefix, cfg.Port), "a port speaks one protocol", "set another port for ZooKeeper, such as 2181")
	case cfg.Listen != "" && len(cfg.ports()) == 0:
		return env.RefuseConfig(prefix+"an address to listen on, and no port", "the address applies only to a port", "set a port, or remove the address")
	case !cfg.addr(0).IsValid():
		return env.RefuseConfig(fmt.Sprintf("%sthe address %q", prefix, cfg.Listen),
			"the value must be an IP address, without a port", "set an address of this machine, or 0.0.0.0 for all")
	case cfg.Quota != 0 && cfg.Quota < minQuota:
		return env.RefuseConfig(fmt.Sprintf("%sa quota of %d bytes", prefix, cfg.Quota), "the minimum is 64 KiB",
			"set a larger quota, or leave it unset for 64 MiB")
	case cfg.MaxRequest != 0 && (cfg.MaxRequest < bounds.DefaultRequestBytes || cfg.MaxRequest > bounds.MaxRequestBytes):
		return env.RefuseConfig(fmt.Sprintf("%srequests of %d bytes", prefix, cfg.MaxRequest),
			"the recipes need 1536 KiB, and a request above 10 MiB stalls the whole cluster", "set max_request between 1536KiB and 10MiB")
	case cfg.MaxTxnOps != 0 && (cfg.MaxTxnOps < bounds.DefaultTxnOps || cfg.MaxTxnOps > bounds.MaxTxnOps):
		return env.RefuseConfig(fmt.Sprintf("%stransactions of %d operations", prefix, cfg.MaxTxnOps),
			"the recipes need 128, and more than 16384 stall the whole cluster", "set max_txn_ops between 128 and 16384")
	case cfg.Group != "" && (c.Socket == "" || filepath.Dir(c.Socket) == c.DataDir):
		return env.RefuseConfig(prefix+"a group, and the sockets are in "+field.DataDir,
			"other users cannot enter that directory", "set "+field.Socket+" to a path in a dedicated directory, such as /run/peer/peer.sock")
	}
	if err := cfg.checkAdmission(c); err != nil {
		return err
	}
	if err := cfg.checkZooKeeper(); err != nil {
		return err
	}
	if _, err := cfg.advertisedURLs(); err != nil {
		return err
	}
	control := c.ControlSocket()
	if control == "" {
		return nil // the directory is not known yet
	}
	_, err := sockets.Locate(socketOf(control, cfg.Name))
	return err
}

// socketOf returns the path of an application's control socket, beside the node's control socket.
func socketOf(control, name string) string {
	return filepath.Join(filepath.Dir(control), Dir, name, "peer.sock")
}

// shareSockets gives the sockets to the application's group, if it has one.
func (cfg Config) shareSockets(own *sockets.Pair) error {
	if cfg.Group == "" {
		return nil
	}
	if err := own.Share(cfg.Group); err != nil {
		return sockets.Refuse(field.Apps+" has "+cfg.Name+" with the group "+cfg.Group, err.Error(),
			"create the group with groupadd, or name another", errors.Join(sockets.ErrUnusable, err))
	}
	return nil
}

// CheckMachine refuses an application whose group, certificates or password this machine does not have.
func CheckMachine(all []Config) error {
	for _, a := range all {
		_, badTLS := a.loadTLS()
		_, badPassword := a.readPassword()
		if err := cmp.Or(a.shareSockets(&sockets.Pair{}), badTLS, badPassword); err != nil {
			return err
		}
	}
	return nil
}

// LimitsOf returns the bytes that the named application may store, and may send in one request. It refuses a name
// that is not among all.
func LimitsOf(all []Config, name string) (quota, request int64, err error) {
	names := "it has none"
	for i, a := range all {
		if a.Name == name {
			return a.quota(), cmp.Or(a.MaxRequest, bounds.DefaultRequestBytes), nil
		}
		names += ", " + a.Name
		if i == 0 {
			names = "it has " + a.Name
		}
	}
	return 0, 0, problem.Refuse(ErrApp, "app-unknown", fmt.Sprintf("the configuration has no application %q", name),
		names, `correct the name, or add it to "apps" in the node's configuration`)
}

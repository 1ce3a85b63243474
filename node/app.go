package node

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"regexp"
	"runtime"
)

// An App is an application that uses the cluster through this node. The application sees what looks
// like a whole etcd. It has its own keys, leases, locks and all other recipes, and cannot
// reach those of other applications.
//
// Like the node, each application has two sockets: see [Node.AppSocket]. [Dial] works on them.
// docs/apps.md says where an application differs from an etcd.
type App struct {
	// Name has 1 to 32 characters from a-z, 0-9 and "-", and does not begin with "-". The same name
	// on several nodes is the same application.
	Name string

	// Port serves etcd's API, as gRPC and as JSON, and the HTTP routes below /v1/. If another
	// program uses the port, the node starts anyway, shows a Problem, and retries each second. If
	// zero, there are only the sockets.
	Port int

	// Listen is the IP address of Port. Unless it is a loopback address, the port speaks TLS and
	// callers need a certificate: see [Node.AppCertificate]. If empty, 127.0.0.1.
	Listen string

	// Group is a group, by name or number, whose members may use the sockets, and the port if it is
	// on loopback. Root and the node's user may always use them. Group needs Config.Socket. All
	// users then get search permission on that socket's directory. If empty, the sockets are for
	// the node's user, and a port on loopback is for all users of this machine.
	Group string

	// Quota bounds what the application stores, in bytes, including the last 30 s of history. It
	// must be at least 64 KiB. Above the quota, writes fail with etcd's "database space exceeded",
	// but deletions still work. Each node learns every 30 s what was written through other nodes. If
	// zero, 64 MiB.
	Quota int64

	// Files is how many bytes the application's own [recipes.Files] may take on this machine. They
	// are stored in the subdirectory @NAME of Config.Files.Dir, which Group may read. If zero, this
	// machine stores no files for the application.
	Files int64
}

const (
	defaultAppQuota = 64 << 20
	minAppQuota     = 64 << 10
	appsDir         = "apps" // beside the control socket
)

// appName matches the valid names of applications. A name becomes part of paths, keys and
// certificates.
var appName = regexp.MustCompile(`^[a-z0-9][a-z0-9-]{0,31}$`)

const appNameRule = "use 1 to 32 characters from a-z, 0-9 and -, and begin with a letter or digit"

func (a App) quota() int64 { return cmp.Or(a.Quota, defaultAppQuota) }

// addr is where the port listens. It is not valid if Listen is not an IP address.
func (a App) addr() netip.AddrPort {
	ip, _ := netip.ParseAddr(cmp.Or(a.Listen, loopback))
	return netip.AddrPortFrom(ip.Unmap(), uint16(a.Port))
}

// public reports whether other machines may reach the port.
func (a App) public() bool { return a.Port != 0 && !a.addr().Addr().IsLoopback() }

// checkApps refuses applications that contradict themselves, each other or the node.
func (c *Config) checkApps() error {
	for i, a := range c.Apps {
		if err := c.checkApp(a); err != nil {
			return err
		}
		for _, b := range c.Apps[:i] {
			x, y := a.addr().Addr(), b.addr().Addr()
			switch {
			case a.Name == b.Name:
				return refuse("Apps has "+a.Name+" twice", "the name decides which keys an application gets", "remove one, or give it another name")
			case a.Port != 0 && a.Port == b.Port && (x == y || x.IsUnspecified() || y.IsUnspecified()):
				return refuse(fmt.Sprintf("Apps has port %d for both %s and %s", a.Port, b.Name, a.Name), "the node recognises an application by its port", "give each a port of its own")
			}
		}
	}
	return nil
}

func (c *Config) checkApp(a App) error {
	has := "Apps has " + a.Name + " with "
	switch {
	case !appName.MatchString(a.Name):
		return refuse(fmt.Sprintf("Apps has an application called %q", a.Name), "its name becomes a part of paths and keys", appNameRule)
	case a.Port < 0 || a.Port > 65535:
		return refuse(fmt.Sprintf("%sport %d", has, a.Port), "a port must be in the range 1 to 65535", "set another port, such as 2379")
	case a.Listen != "" && a.Port == 0:
		return refuse(has+"an address to listen on, and no port", "the address applies only to a port", "set a port, or drop the address")
	case !a.addr().IsValid():
		return refuse(fmt.Sprintf("%sthe address %q", has, a.Listen), "the value must be an IP address, without a port", "set an address of this machine, or 0.0.0.0 for all")
	case a.Quota != 0 && a.Quota < minAppQuota:
		return refuse(fmt.Sprintf("%sa quota of %d bytes", has, a.Quota), "the minimum is 64 KiB", "set a larger quota, or leave it unset for 64 MiB")
	case a.Group != "" && (c.Socket == "" || filepath.Dir(c.Socket) == c.DataDir):
		return refuse(has+"a group, and the sockets are in DataDir", "other users cannot enter that directory", "set Socket to a path in a directory of its own, such as /run/peer/peer.sock")
	case a.Group != "" && a.Port != 0 && !a.public() && runtime.GOOS != "linux":
		return refuse(has+"a group and a port on loopback", "only Linux reports which user has opened a connection", "drop one of the two")
	case a.public() && !c.TLS.isZero() && len(c.TLS.AllowedCNs) == 0:
		return refuse(has+"a port for other machines, and TLS allows all common names", "the certificate of an application would let its holder act as a member",
			"set AllowedCNs (tls.allowed_cns) on all nodes to the common names of the members")
	}
	if c.Socket == "" && c.DataDir == "" {
		return nil // the directory is not known yet
	}
	s, err := placeSockets(*c, c.DataDir)
	if err == nil {
		_, err = s.placeApp(a.Name)
	}
	return err
}

// AppSocket returns the path of an application's control socket, for [Dial] and the PEER_SOCKET of its
// processes: apps/NAME/peer.sock beside the node's control socket. The application's etcd.sock is in
// the same directory. Both sockets exist if Config.Apps has the application.
func (n *Node) AppSocket(name string) string { return n.sockets.appControl(name) }

func (s sockets) appControl(name string) string {
	return filepath.Join(filepath.Dir(s.control), appsDir, name, "peer.sock")
}

// placeApp returns where the sockets of an application are, beside those of the node.
func (s sockets) placeApp(name string) (sockets, error) {
	return placeSockets(Config{Socket: s.appControl(name)}, "")
}

// planApp is like placeApp, but also sets the group and modes of the sockets.
func (s sockets) planApp(a App) (sockets, error) {
	own, err := s.placeApp(a.Name)
	if err != nil || a.Group == "" {
		return own, err
	}
	if own.gid, err = lookupGroup(a.Group); err != nil {
		return own, socketProblem("Apps has "+a.Name+" with the group "+a.Group, err.Error(), "create the group with groupadd, or name another", errors.Join(ErrSocket, err))
	}
	own.mode, own.dirMode = 0o660, 0o750
	return own, nil
}

// planApps returns an error if the sockets of an application cannot be created.
func (s sockets) planApps(apps []App) error {
	for _, a := range apps {
		if _, err := s.planApp(a); err != nil {
			return err
		}
	}
	return nil
}

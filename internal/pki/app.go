package pki

import (
	"fmt"
	"net"
	"time"
)

// AppRole is the common name in the certificates of an application. revocations is a count that each
// revocation of its certificates raises. No such role may speak raft or the cluster RPC.
func AppRole(name string, revocations int64) Role {
	return Role(fmt.Sprintf("app %s %d", name, revocations))
}

// TokenKeys returns the key that signs the tokens of applications. If a second secret is trusted, its key follows.
func (k *Keys) TokenKeys() (keys [][]byte) {
	for ; k != nil; k = k.secondary {
		key := k.token.reveal()
		keys = append(keys, key[:])
	}
	return keys
}

// rolePort is the common name of the ports that serve applications.
const rolePort Role = "apps"

// MintApp makes a client leaf for an application. The lifetime is that of [Keys.Mint].
func (k *Keys) MintApp(name string, revocations int64, lifetime time.Duration, now time.Time) (Leaf, error) {
	return k.mint(AppRole(name, revocations), clientUse, nil, lifetime, now)
}

// MintAppPort makes a server leaf for the port of an application, valid for these host names and IP
// addresses. Clients of etcd check the host that they have dialled, not a name of the cluster.
func (k *Keys) MintAppPort(hosts []string, lifetime time.Duration, now time.Time) (Leaf, error) {
	u := usage{file: serverUse.file, key: serverUse.key}
	return k.mint(rolePort, u, nil, lifetime, now, hosts...)
}

// splitHosts sorts hosts into DNS names and IP addresses.
func splitHosts(hosts []string) (names []string, ips []net.IP) {
	for _, h := range hosts {
		if ip := net.ParseIP(h); ip != nil {
			ips = append(ips, ip)
		} else if h != "" {
			names = append(names, h)
		}
	}
	return names, ips
}

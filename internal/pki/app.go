package pki

import (
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"
)

// AppRole is the common name in the certificates of an application. revocations is a count that each
// revocation of its certificates raises. No such role may speak raft or the cluster RPC.
func AppRole(name string, revocations int64) Role {
	return Role(fmt.Sprintf("app %s %d", name, revocations))
}

// A Generation is the set of an application's certificates that were issued since its last revocation.
type Generation struct {
	Count      int64  // see [AppRole]
	ID         string // of that revocation; empty if there was none, or if 1.5 made it
	Unfinished bool   // that revocation is under way, or was interrupted
}

// revocationUnit precedes a generation's ID in the organizational unit of a certificate.
const revocationUnit = "quorate revocation "

// CheckFinished returns an error if no certificate of the named application is valid.
func (g Generation) CheckFinished(name string) error {
	if g.Unfinished {
		return fmt.Errorf("the last revocation has not finished, so no certificate is valid; repeat peer app revoke %s", name)
	}
	return nil
}

// Check returns an error unless c is a valid certificate of the named application. A certificate from 1.5 or from the
// user's CA has no ID, so only its count decides.
func (g Generation) Check(name string, c *x509.Certificate) error {
	if err := g.CheckFinished(name); err != nil {
		return err
	}
	if has, want := c.Subject.CommonName, string(AppRole(name, g.Count)); has != want {
		return fmt.Errorf("its certificate is for %q, but this port requires %q; run peer app cert NAME DIR to get such a certificate", has, want)
	}
	for _, unit := range c.Subject.OrganizationalUnit {
		if id, ok := strings.CutPrefix(unit, revocationUnit); ok && id != g.ID {
			return errors.New("its certificate was revoked; run peer app cert NAME DIR to get a new one")
		}
	}
	return nil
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
func (k *Keys) MintApp(name string, g Generation, lifetime time.Duration, now time.Time) (Leaf, error) {
	u := clientUse
	if g.ID != "" {
		u.units = []string{revocationUnit + g.ID}
	}
	return k.mint(AppRole(name, g.Count), u, nil, lifetime, now)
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

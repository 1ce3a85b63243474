package apps

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/embed/tenant"
	"github.com/quorate/quorate/internal/pki"
	"github.com/quorate/quorate/internal/problem"
)

// ErrApp is node.ErrApp.
var ErrApp = errors.New("node: application not changed")

// Info has the fields of node.AppInfo, which documents them.
type Info struct {
	Name   string
	Keys   int64
	Leases int64
	Bytes  int64
	Quota  int64
	Socket string
	Port   string
	Group  string
	TLS    bool

	OwnCA, Password  bool
	Plain, ZooKeeper string

	ZooKeeperMaxRequest int64
}

// Certificate has the fields of node.AppCertificate, which documents them.
type Certificate struct {
	CA   string
	Cert string
	Key  string
}

func (m *Manager) partition(name string) tenant.Part {
	return tenant.PartOf(m.Etcd().ActiveConnection(), name)
}

// names returns the names of this node's applications and of all others that have data in the
// store.
func (m *Manager) names(ctx context.Context) ([]string, error) {
	names, err := tenant.Names(ctx, m.Etcd().ActiveConnection())
	if err != nil {
		return nil, fmt.Errorf("list applications: %w", err)
	}
	for _, a := range m.all {
		names = append(names, a.Name)
	}
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return !validName.MatchString(name) }), nil
}

// checkExists rejects an unknown name. Otherwise revoking a misspelt name would seem to work.
func (m *Manager) checkExists(ctx context.Context, name string) error {
	names, err := m.names(ctx)
	if err != nil || slices.Contains(names, name) {
		return err
	}
	why := "no application exists"
	if len(names) > 0 {
		why = "there are " + strings.Join(names, ", ")
	}
	return &problem.Error{Problem: problem.Problem{
		Code: "app-unknown",
		What: fmt.Sprintf("there is no application %q", name),
		Why:  why,
		Do:   `correct the name, or add it to "apps" in the node's configuration and restart the node`,
	}, Err: ErrApp}
}

// List returns this node's applications, and all others that have data in the store.
func (m *Manager) List(ctx context.Context) ([]Info, error) {
	names, err := m.names(ctx)
	if err != nil {
		return nil, err
	}
	all := []Info{}
	for _, name := range names {
		u, err := m.partition(name).Usage(ctx)
		if err != nil {
			return nil, fmt.Errorf("measure the size of application %s: %w", name, err)
		}
		info := Info{Name: name, Keys: u.Keys, Leases: u.Leases, Bytes: u.Bytes}
		if i := slices.IndexFunc(m.all, func(a *app) bool { return a.Name == name }); i >= 0 {
			a := m.all[i]
			info.Quota = a.quota()
			info.Socket = m.Socket(name)
			info.Group = a.Group
			info.TLS = a.requiresClientCert()
			info.OwnCA = a.CAFile != ""
			info.Password = a.PasswordFile != ""
			info.Plain = a.Plain
			if a.Port != 0 {
				info.Port = a.addr(a.Port).String()
			}
			if a.ZooKeeper != 0 {
				info.ZooKeeper, info.ZooKeeperMaxRequest = a.addr(a.ZooKeeper).String(), a.ZooKeeperMaxRequest
			}
		}
		all = append(all, info)
	}
	return all, nil
}

// Remove deletes all that an application has stored. With force it also revokes its leases.
func (m *Manager) Remove(ctx context.Context, name string, force bool) error {
	if err := m.checkExists(ctx, name); err != nil {
		return err
	}
	done, err := m.partition(name).Remove(ctx, force)
	if err != nil {
		return fmt.Errorf("remove application %s: %w", name, err)
	}
	if !done {
		return &problem.Error{Problem: problem.Problem{
			Code: "app-in-use",
			What: "application " + name + " was not removed",
			Why:  "it has leases, so one of its programs may still run and hold a lock",
			Do:   "stop its programs and wait until peer app ls shows no leases; or revoke the leases too, with --force",
		}, Err: ErrApp}
	}
	return nil
}

// Certificate makes a new certificate for an application. A lifetime of 0 means no limit.
func (m *Manager) Certificate(ctx context.Context, name string, lifetime time.Duration) (Certificate, error) {
	if lifetime != 0 && lifetime < time.Minute {
		return Certificate{}, &problem.Error{Problem: problem.Problem{
			Code: "app-cert",
			What: "a certificate cannot be valid for " + lifetime.String(),
			Why:  "the minimum is a minute",
			Do:   "ask for a longer time, or for no time limit",
		}, Err: ErrApp}
	}
	if err := m.checkExists(ctx, name); err != nil {
		return Certificate{}, err
	}
	ports, err := m.nodesByGuard(ctx, name)
	if err != nil {
		return Certificate{}, err
	}
	if at := ports[tenant.GuardOwnCA]; at != "" && ports[tenant.GuardCluster] == "" {
		return Certificate{}, &problem.Error{Problem: problem.Problem{
			Code: "app-cert",
			What: "no port of application " + name + " would accept that certificate",
			Why:  "the port at " + at + " accepts the certificates of its ca_file",
			Do:   "have that CA sign a client certificate",
		}, Err: ErrApp}
	}
	generation, err := m.partition(name).Generation(ctx, false)
	if err == nil {
		err = generation.CheckFinished(name)
	}
	if err != nil {
		return Certificate{}, fmt.Errorf("read the revocations of application %s: %w", name, err)
	}
	keys := m.Identity.Current().Keys
	if keys == nil {
		return Certificate{}, &problem.Error{Problem: problem.Problem{
			Code: "app-cert",
			What: "this node does not issue certificates",
			Why:  "it uses certificates from your own CA",
			Do:   fmt.Sprintf("have that CA sign a client certificate with the common name %q", pki.AppRole(name, generation.Count)),
		}, Err: ErrApp}
	}
	leaf, err := keys.MintApp(name, generation, lifetime, time.Now())
	if err != nil {
		return Certificate{}, err
	}
	key, err := leaf.KeyPEM()
	if err != nil {
		return Certificate{}, err
	}
	return Certificate{CA: string(keys.CAPEM()), Cert: string(leaf.CertPEM), Key: string(key)}, nil
}

// nodesByGuard maps each kind of access control on the application's ports to a node that uses it.
func (m *Manager) nodesByGuard(ctx context.Context, name string) (map[tenant.Guard]string, error) {
	ports, err := m.partition(name).Ports(ctx)
	if err != nil {
		return nil, fmt.Errorf("read the ports of application %s: %w", name, err)
	}
	nodes := map[tenant.Guard]string{}
	for _, p := range ports {
		if p.Node != m.ID() {
			nodes[p.Guard] = p.Name
		}
	}
	for _, a := range m.all {
		if a.Name == name {
			nodes[a.guard()] = m.Config().Name
		}
	}
	return nodes, nil
}

// Revoke revokes all certificates that were made for an application so far. It fails if a port admits callers
// without them, since the revocation would have no effect there.
func (m *Manager) Revoke(ctx context.Context, name string) error {
	if err := m.checkExists(ctx, name); err != nil {
		return err
	}
	ports, err := m.nodesByGuard(ctx, name)
	if err != nil {
		return err
	}
	other := cmp.Or(ports[tenant.GuardOwnCA], ports[tenant.GuardPlain], ports[tenant.GuardTLS])
	what := "nothing was revoked"
	if other == "" || ports[tenant.GuardCluster] != "" {
		if err := m.partition(name).RevokeCertificates(ctx); err != nil {
			return fmt.Errorf("revoke the certificates of application %s: %w", name, err)
		}
		what = "the certificates are revoked, but that does not close all ports of application " + name
	}
	if other == "" {
		return nil
	}
	return &problem.Error{Problem: problem.Problem{
		Code: "app-cert",
		What: what,
		Why:  "the port at " + other + " admits its callers by ca_file, password_file or plain",
		Do:   "to lock a caller out, replace that CA, password or network on all nodes, and restart them",
	}, Err: ErrApp}
}

// NeedCertificates returns the names of the applications whose certificates are derived from the secret.
func (m *Manager) NeedCertificates() []string {
	names := []string{}
	for _, a := range m.all {
		if a.guard() == tenant.GuardCluster && m.Config().OwnTLS == nil {
			names = append(names, a.Name)
		}
	}
	return names
}

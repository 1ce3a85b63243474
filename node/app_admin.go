package node

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/embed/appwall"
	"github.com/quorate/quorate/internal/pki"
)

// AppInfo describes an application. Quota, Socket, Port, Group and TLS come from the configuration of
// the node that was asked. They are empty if that configuration does not have the application.
type AppInfo struct {
	Name   string `json:"name"`
	Keys   int64  `json:"keys"`
	Leases int64  `json:"leases"`
	Bytes  int64  `json:"bytes"` // as the quota counts them, without history
	Quota  int64  `json:"quota"` // bytes
	Socket string `json:"socket"`
	Port   string `json:"port"` // with its address
	Group  string `json:"group"`
	TLS    bool   `json:"tls"` // callers of the port need a certificate
}

// An AppCertificate lets its holder use the network ports of one application, on all nodes. Its fields are
// PEM-encoded.
type AppCertificate struct {
	CA   string `json:"ca"` // verifies the nodes' certificates
	Cert string `json:"cert"`
	Key  string `json:"key"` // secret
}

// AppCertificateOptions are the options of [Node.AppCertificate]; the zero value is usable.
type AppCertificateOptions struct {
	// For is how long the certificate is valid, at least a minute. If zero, it is valid until it is
	// revoked.
	For time.Duration `json:"for,omitempty"`
}

// RemoveAppOptions are the options of [Node.RemoveApp]; the zero value is usable.
type RemoveAppOptions struct {
	// Force removes an application that still has leases, and revokes them. If one of its programs
	// still runs, that program may believe for a while that it holds a lock which another program has
	// taken.
	Force bool `json:"force,omitempty"`
}

func (n *Node) appPart(name string) appwall.Part {
	return appwall.PartOf(n.Etcd().ActiveConnection(), name)
}

// appNames returns the names of this node's applications and of all others that have data in the
// store.
func (n *Node) appNames(ctx context.Context) ([]string, error) {
	names, err := appwall.Names(ctx, n.Etcd().ActiveConnection())
	if err != nil {
		return nil, fmt.Errorf("list applications: %w", err)
	}
	for _, a := range n.cfg.Apps {
		names = append(names, a.Name)
	}
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return !appName.MatchString(name) }), nil
}

// knowApp refuses an unknown name. Otherwise revoking a misspelt name would seem to work.
func (n *Node) knowApp(ctx context.Context, name string) error {
	names, err := n.appNames(ctx)
	if err != nil || slices.Contains(names, name) {
		return err
	}
	why := "no application exists"
	if len(names) > 0 {
		why = "there are " + strings.Join(names, ", ")
	}
	return &Error{Problem: Problem{Code: "app-unknown", What: fmt.Sprintf("there is no application %q", name), Why: why,
		Do: "correct the name, or add it to apps in the node's configuration and restart the node"}, Err: ErrApp}
}

// Apps lists the applications by name: those of Config.Apps, and all others that have keys or leases in
// the cluster. It needs a majority.
func (n *Node) Apps(ctx context.Context) ([]AppInfo, error) {
	names, err := n.appNames(ctx)
	if err != nil {
		return nil, err
	}
	all := []AppInfo{}
	for _, name := range names {
		u, err := n.appPart(name).Usage(ctx)
		if err != nil {
			return nil, fmt.Errorf("measure the size of application %s: %w", name, err)
		}
		info := AppInfo{Name: name, Keys: u.Keys, Leases: u.Leases, Bytes: u.Bytes}
		if i := slices.IndexFunc(n.cfg.Apps, func(a App) bool { return a.Name == name }); i >= 0 {
			a := n.cfg.Apps[i]
			info.Quota, info.Socket, info.Group, info.TLS = a.quota(), n.AppSocket(name), a.Group, a.public()
			if a.Port != 0 {
				info.Port = a.addr().String()
			}
		}
		all = append(all, info)
	}
	return all, nil
}

// RemoveApp deletes all that an application has stored. Its sockets and port stay while Config.Apps
// lists it, and its certificates stay valid. RemoveApp returns [ErrApp] if there is no such
// application, or if the application has leases: one of its programs may still run.
func (n *Node) RemoveApp(ctx context.Context, name string, opts ...RemoveAppOptions) error {
	if err := n.knowApp(ctx, name); err != nil {
		return err
	}
	done, err := n.appPart(name).Remove(ctx, first(opts).Force)
	if err != nil {
		return fmt.Errorf("remove application %s: %w", name, err)
	}
	if !done {
		return &Error{Problem: Problem{Code: "app-in-use", What: "application " + name + " was not removed", Why: "it has leases, so one of its programs may still run and hold a lock",
			Do: "stop its programs and wait until peer app ls shows no leases; or revoke the leases too, with --force"}, Err: ErrApp}
	}
	return nil
}

// AppCertificate makes a new certificate for an application, signed by the cluster's CA. It returns
// [ErrApp] if there is no such application, or if Config.TLS is set. In the second case the error says
// which common name your own CA must sign.
func (n *Node) AppCertificate(ctx context.Context, name string, opts ...AppCertificateOptions) (AppCertificate, error) {
	lifetime := first(opts).For
	if lifetime != 0 && lifetime < time.Minute {
		return AppCertificate{}, &Error{Problem: Problem{Code: "app-cert", What: "a certificate cannot be valid for " + lifetime.String(), Why: "the minimum is a minute",
			Do: "ask for a longer time, or for no time limit"}, Err: ErrApp}
	}
	if err := n.knowApp(ctx, name); err != nil {
		return AppCertificate{}, err
	}
	revocations, err := n.appPart(name).Revocations(ctx, false)
	if err != nil {
		return AppCertificate{}, fmt.Errorf("read the revocations of application %s: %w", name, err)
	}
	keys := n.identity.load().keys
	if keys == nil {
		return AppCertificate{}, &Error{Problem: Problem{Code: "app-cert", What: "this node makes no certificates", Why: "it uses certificates from your own CA",
			Do: fmt.Sprintf("have that CA sign a client certificate with the common name %q", pki.AppRole(name, revocations))}, Err: ErrApp}
	}
	leaf, err := keys.MintApp(name, revocations, lifetime, time.Now())
	if err != nil {
		return AppCertificate{}, err
	}
	key, err := leaf.KeyPEM()
	if err != nil {
		return AppCertificate{}, err
	}
	return AppCertificate{CA: string(keys.CAPEM()), Cert: string(leaf.CertPEM), Key: string(key)}, nil
}

// RevokeAppCertificates revokes all certificates that were made for an application so far. All nodes
// refuse them from then on, and close their connections within a second. A node that is cut off from
// the others learns of the revocation when it reconnects. The call returns [ErrApp] if there is no
// such application.
func (n *Node) RevokeAppCertificates(ctx context.Context, name string) error {
	if err := n.knowApp(ctx, name); err != nil {
		return err
	}
	if err := n.appPart(name).RevokeCertificates(ctx); err != nil {
		return fmt.Errorf("revoke the certificates of application %s: %w", name, err)
	}
	return nil
}

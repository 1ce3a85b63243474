package node_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/embed/tenant"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes/setting"
)

// shopNode is a node with the application "shop" on a port that requires certificates.
type shopNode struct {
	*node.Node
	t   *testing.T
	ctx context.Context
	cfg node.Config
}

// startShop starts a single node, or the only member of a cluster.
func startShop(t *testing.T, inCluster bool) *shopNode {
	cfg := node.Config{DataDir: testenv.ShortDir(t)}
	if inCluster {
		testenv.Long(t)
		cfg = clusterConfigs(t, 1)[0]
	}
	cfg.Apps = []node.App{{Name: "shop", Port: reservePorts(t, 1), Listen: "0.0.0.0"}}
	return &shopNode{start(t, cfg), t, testContext(t, time.Minute), cfg}
}

// revoke revokes all certificates, and returns a new one.
func (n *shopNode) revoke() node.AppCertificate {
	n.t.Helper()
	if err := n.RevokeAppCertificates(n.ctx, "shop"); err != nil {
		n.t.Fatal(err)
	}
	return must(n.AppCertificate(n.ctx, "shop"))
}

func (n *shopNode) admits(c node.AppCertificate) bool {
	transport := &http.Transport{TLSClientConfig: appTLS(c.CA, appPair(c)), DisableKeepAlives: true}
	_, err := appRequestText(n.ctx, transport, "GET", fmt.Sprint("https://127.0.0.1:", n.cfg.Apps[0].Port, "/version"), "")
	return err == nil
}

// restore stops the node, restores the snapshot, and starts the node again. A member of a cluster must be reset first.
func (n *shopNode) restore(snapshot string, losesData bool) {
	n.t.Helper()
	err := n.Close()
	if len(n.cfg.Join) > 0 {
		n.cfg.StartAlone = true
		if kept := must(node.Reset(n.cfg)); losesData {
			err = errors.Join(err, os.RemoveAll(kept))
		}
	}
	if err != nil {
		n.t.Fatal(err)
	}
	must(node.Restore(n.ctx, n.cfg, snapshot, node.RestoreOptions{NoWait: true}))
	n.Node = start(n.t, n.cfg)
}

// After a restore, a certificate that was revoked since the snapshot stays revoked, and the current one works.
func TestRestoreKeepsRevocations(t *testing.T) {
	t.Parallel()
	for name, inCluster := range map[string]bool{"single node": false, "cluster": true} {
		t.Run(name, func(t *testing.T) {
			n := startShop(t, inCluster)
			revoked := n.revoke()
			saved := must(n.SaveSnapshot(n.ctx))
			n.revoke()
			current := n.revoke()
			must(n.Etcd().Put(n.ctx, tenant.BegunRoot+"shop", ""))
			n.restore(saved.Path, false)

			eventually(t, "the port accepts a certificate", n.Node, func() bool { return n.admits(current) || n.admits(revoked) })
			if n.admits(revoked) || !n.admits(current) {
				t.Errorf("the revoked certificate works: %t; the current one: %t", n.admits(revoked), n.admits(current))
			}
			if must(n.Etcd().Get(n.ctx, tenant.BegunRoot+"shop")).Count != 1 {
				t.Error("a migrating application would wait for its import again")
			}
			n.revoke()
			eventually(t, "a later revocation takes effect", n.Node, func() bool { return !n.admits(current) })
		})
	}
}

// If a restore has lost revocations, the next one revives none of their certificates.
func TestRevocationSkipsLostCounts(t *testing.T) {
	t.Parallel()
	const key = "/quorate/v1/app/shop/certs"
	n := startShop(t, true)
	count := func() int64 { return must(n.Etcd().Get(n.ctx, key)).Kvs[0].Version } // as 1.5 reads it
	revoked := []node.AppCertificate{n.revoke()}
	saved := must(n.SaveSnapshot(n.ctx))
	revoked = append(revoked, n.revoke(), n.revoke())
	if count() != 3 {
		t.Errorf("three revocations without a restore count as %d", count())
	}
	n.restore(saved.Path, true)

	current := n.revoke()
	eventually(t, "the port accepts the new certificate", n.Node, func() bool { return n.admits(current) })
	for i, c := range revoked {
		if n.admits(c) {
			t.Errorf("revoked certificate %d works", i)
		}
	}
	before := count()
	if n.revoke(); count() != before+1 {
		t.Errorf("the second revocation went from %d to %d", before, count())
	}

	must(n.Etcd().Put(n.ctx, key, "skipping")) // as an interrupted revocation leaves it
	if _, err := n.AppCertificate(n.ctx, "shop"); err == nil || !strings.Contains(err.Error(), "repeat peer app revoke") {
		t.Errorf("a certificate during a revocation: %v", err)
	}
	if !n.admits(n.revoke()) {
		t.Error("a repeated revocation does not finish")
	}
}

// A restore of all data keeps the secret marks that were set since the snapshot, and not those that were cleared.
func TestRestoreKeepsSecretMarks(t *testing.T) {
	t.Parallel()
	for name, inCluster := range map[string]bool{"single node": false, "cluster": true} {
		t.Run(name, func(t *testing.T) {
			n := startShop(t, inCluster)
			secret := map[string]bool{"smtp": true, strings.Repeat("ü", 127): true, "cleared": false}
			for name := range secret {
				must(setting.New(n.Node, name, "").Set(n.ctx, "hunter2"))
			}
			saved := must(n.SaveSnapshot(n.ctx))
			for name, stays := range secret {
				s := setting.New(n.Node, name, "")
				if err := errors.Join(s.MarkSecret(n.ctx, true), s.MarkSecret(n.ctx, stays)); err != nil {
					t.Fatal(err)
				}
			}
			n.restore(saved.Path, false)
			for name, want := range secret {
				if got := must(setting.Get(n.ctx, n.Node, name)).Secret; got != want {
					t.Errorf("%s is secret: %t", name, got)
				}
			}
		})
	}
}

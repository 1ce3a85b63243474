package node_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/embed/memberdir"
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
func (n *shopNode) restore(snapshot string) {
	n.t.Helper()
	if err := n.Close(); err != nil {
		n.t.Fatal(err)
	}
	if len(n.cfg.Join) > 0 {
		n.cfg.StartAlone = true
		must(node.Reset(n.cfg))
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
			n.restore(saved.Path)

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

const shopCertsKey = "/quorate/v1/app/shop/certs"

// count returns the count of revocations, as 1.5 reads it.
func (n *shopNode) count() int64 { return must(n.Etcd().Get(n.ctx, shopCertsKey)).Kvs[0].Version }

// revokeAs15 revokes as 1.5 does, and returns a certificate that has only a count, like those of 1.5.
func (n *shopNode) revokeAs15() node.AppCertificate {
	must(n.Etcd().Put(n.ctx, shopCertsKey, ""))
	return must(n.AppCertificate(n.ctx, "shop"))
}

// setCount gives the last revocation another count, and the ID id.
func (n *shopNode) setCount(count int64, id string) {
	must(n.Etcd().Delete(n.ctx, shopCertsKey))
	for range count {
		must(n.Etcd().Put(n.ctx, shopCertsKey, id))
	}
}

// However revocations were lost, the next one revives none of their certificates.
func TestRevocationSkipsLostCounts(t *testing.T) {
	t.Parallel()
	n := startShop(t, false)
	revoked := []node.AppCertificate{n.revokeAs15(), n.revokeAs15(), n.revokeAs15()}
	n.setCount(0, "")
	lost, lostCount := n.revoke(), n.count()
	eventually(t, "the port accepts the new certificate", n.Node, func() bool { return n.admits(lost) })
	if slices.ContainsFunc(revoked, n.admits) {
		t.Error("a revoked certificate of 1.5 works")
	}
	if name := appPair(lost).Leaf.Subject.CommonName; name != fmt.Sprint("app shop ", lostCount) {
		t.Errorf("1.5 would refuse %q at the count %d", name, lostCount)
	}

	n.setCount(0, "")
	n.revoke()
	id := string(must(n.Etcd().Get(n.ctx, shopCertsKey)).Kvs[0].Value)
	n.setCount(lostCount, id) // by chance
	if n.admits(lost) || !n.admits(must(n.AppCertificate(n.ctx, "shop"))) {
		t.Errorf("at the same count, the revoked certificate works: %t", n.admits(lost))
	}

	n.setCount(3, id)
	if !n.admits(revoked[2]) {
		t.Error("a certificate that 1.5 issues after a revocation is refused")
	}
}

func TestRevocationOnFullDatabase(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	cfg := node.Config{DataDir: testenv.ShortDir(t), EtcdConfig: func(e *embed.EtcdConfig) { e.QuotaBackendBytes = 16 << 20 }}
	cfg.Apps = []node.App{{Name: "shop", Port: reservePorts(t, 1), Listen: "0.0.0.0"}}
	n := &shopNode{start(t, cfg), t, testContext(t, time.Minute), cfg}
	keepFull(t, n.ctx, n.Node, strings.Repeat("x", 8<<10))
	if revoked, current := n.revoke(), n.revoke(); n.admits(revoked) || !n.admits(current) {
		t.Errorf("the revoked certificate works: %t; the current one: %t", n.admits(revoked), n.admits(current))
	}
}

// An interrupted revocation closes the open connections, and admits no certificate until it is repeated.
func TestUnfinishedRevocation(t *testing.T) {
	t.Parallel()
	n := startShop(t, false)
	lost := n.revokeAs15()
	n.setCount(0, "")
	old := must(n.AppCertificate(n.ctx, "shop"))
	eventually(t, "the port accepts a certificate", n.Node, func() bool { return n.admits(old) })
	url := fmt.Sprint("https://127.0.0.1:", n.cfg.Apps[0].Port, "/v3/watch")
	watch := must(http.NewRequestWithContext(n.ctx, "POST", url, strings.NewReader(`{"create_request": {"key": "eA=="}}`)))
	open := must((&http.Transport{TLSClientConfig: appTLS(old.CA, appPair(old))}).RoundTrip(watch))
	defer open.Body.Close()

	must(n.Etcd().Put(n.ctx, shopCertsKey, "skipping"))
	if _, _ = io.Copy(io.Discard, open.Body); n.ctx.Err() != nil {
		t.Fatal("an open connection has outlived its certificate")
	}
	if n.admits(old) || n.admits(lost) {
		t.Error("a certificate works during a revocation")
	}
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
			n.restore(saved.Path)
			for name, want := range secret {
				if got := must(setting.Get(n.ctx, n.Node, name)).Secret; got != want {
					t.Errorf("%s is secret: %t", name, got)
				}
			}
		})
	}
}

// A restore keeps revocations and secret marks that lie behind a corrupt page, or only in the WAL. If it cannot read
// what has changed since the snapshot, it revokes all certificates, and marks all settings.
func TestRestoreOverFaultyData(t *testing.T) {
	t.Parallel()
	for _, fault := range []string{"crash", "old page", "new page", "whole file"} {
		t.Run(fault, func(t *testing.T) {
			n := startShop(t, false)
			db := memberdir.Dir{Data: filepath.Join(n.cfg.DataDir, "etcd")}.DB()
			fillPages := func(text string) {
				for i := range 30 {
					must(n.Etcd().Put(n.ctx, fmt.Sprint(text, i), strings.Repeat("x", 1000)))
				}
			}
			fillPages("old page ")
			revoked := must(n.AppCertificate(n.ctx, "shop"))
			must(setting.New(n.Node, "smtp", "").Set(n.ctx, "hunter2"))
			must(setting.New(n.Node, "colour", "").Set(n.ctx, "red"))
			saved := must(n.SaveSnapshot(n.ctx))
			if err := n.Close(); err != nil {
				t.Fatal(err)
			}
			data := must(os.ReadFile(db))

			n.Node = start(t, n.cfg)
			fillPages("new page ")
			current := n.revoke()
			if err := errors.Join(setting.New(n.Node, "smtp", "").MarkSecret(n.ctx, true), n.Close()); err != nil {
				t.Fatal(err)
			}
			if fault != "crash" { // which leaves the earlier database
				data = must(os.ReadFile(db))
			}
			for page := range slices.Chunk(data, os.Getpagesize()) {
				if fault == "whole file" || bytes.Contains(page, []byte(fault+" 15")) {
					clear(page)
				}
			}
			if err := os.WriteFile(db, data, 0o600); err != nil {
				t.Fatal(err)
			}
			warning := must(node.Restore(n.ctx, n.cfg, saved.Path, node.RestoreOptions{NoWait: true})).Warning
			n.Node = start(t, n.cfg)

			issued := must(n.AppCertificate(n.ctx, "shop"))
			eventually(t, "the port accepts a new certificate", n.Node, func() bool { return n.admits(issued) })
			isLost := fault == "new page" || fault == "whole file"
			if strings.Contains(warning, "are revoked") != isLost {
				t.Errorf("the warning is %q", warning)
			}
			if n.admits(revoked) || n.admits(current) == isLost {
				t.Errorf("the revoked certificate works: %t; the current one: %t", n.admits(revoked), n.admits(current))
			}
			for name, want := range map[string]bool{"smtp": true, "colour": isLost} {
				if got := must(setting.Get(n.ctx, n.Node, name)).Secret; got != want {
					t.Errorf("%s is secret: %t", name, got)
				}
			}
		})
	}
}

// An import after a reset keeps the revocations, but nothing else about other applications.
func TestImportKeepsRevocations(t *testing.T) {
	t.Parallel()
	n := startShop(t, true)
	revoked := must(n.AppCertificate(n.ctx, "shop"))
	saved := must(n.SaveSnapshot(n.ctx))
	current := n.revoke()
	others := []string{tenant.BegunRoot + "other", "/quorate/app/other//quorate/v1/set/smtp/secret"}
	for _, key := range others {
		must(n.Etcd().Put(n.ctx, key, ""))
	}
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "etcd.db")
	if err := os.Rename(saved.Path, file); err != nil {
		t.Fatal(err)
	}
	n.cfg.StartAlone = true
	must(node.Reset(n.cfg))
	must(node.Restore(n.ctx, n.cfg, file, node.RestoreOptions{App: "shop", NoWait: true}))
	n.Node = start(t, n.cfg)

	eventually(t, "the port accepts a certificate", n.Node, func() bool { return n.admits(current) || n.admits(revoked) })
	if n.admits(revoked) {
		t.Error("the revoked certificate works")
	}
	for _, key := range others {
		if must(n.Etcd().Get(n.ctx, key)).Count != 0 {
			t.Errorf("the import has kept %s", key)
		}
	}
}

package node_test

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
)

// After a restore, a certificate that was revoked since the snapshot stays revoked, and the current one works.
func TestRestoreKeepsRevocations(t *testing.T) {
	t.Parallel()
	ctx, port := testContext(t, time.Minute), reservePorts(t, 1)
	cfg := node.Config{DataDir: testenv.ShortDir(t), Apps: []node.App{{Name: "shop", Port: port, Listen: "0.0.0.0"}}}
	n := start(t, cfg)
	revoke := func() {
		if err := n.RevokeAppCertificates(ctx, "shop"); err != nil {
			t.Fatal(err)
		}
	}
	opens := func(c node.AppCertificate) bool {
		transport := &http.Transport{TLSClientConfig: appTLS(c.CA, appPair(c)), DisableKeepAlives: true}
		_, err := appRequestText(ctx, transport, "GET", fmt.Sprint("https://127.0.0.1:", port, "/version"), "")
		return err == nil
	}
	revoke()
	revoked := must(n.AppCertificate(ctx, "shop"))
	saved := must(n.SaveSnapshot(ctx))
	revoke()
	revoke()
	current := must(n.AppCertificate(ctx, "shop"))
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	must(node.Restore(ctx, cfg, saved.Path, node.RestoreOptions{NoWait: true}))

	n = start(t, cfg)
	eventually(t, "the port accepts a certificate", n, func() bool { return opens(current) || opens(revoked) })
	if opens(revoked) || !opens(current) {
		t.Errorf("the revoked certificate works: %t; the current one: %t", opens(revoked), opens(current))
	}
	revoke()
	eventually(t, "a later revocation takes effect", n, func() bool { return !opens(current) })
}

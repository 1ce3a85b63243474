package node_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
)

// findProblem returns the node's problem with that code.
func findProblem(n *node.Node, code string) (node.Problem, bool) {
	ps := n.Status().Problems
	if at := slices.IndexFunc(ps, func(p node.Problem) bool { return p.Code == code }); at >= 0 {
		return ps[at], true
	}
	return node.Problem{}, false
}

// appAdmits reports whether the port of an application and the holder of the certificate accept each other.
func appAdmits(ctx context.Context, port int, c node.AppCertificate) bool {
	pair := must(tls.X509KeyPair([]byte(c.Cert), []byte(c.Key)))
	_, err := appRequestText(ctx, &http.Transport{TLSClientConfig: appTLS(c.CA, pair), DisableKeepAlives: true},
		"GET", fmt.Sprint("https://127.0.0.1:", port, "/version"), "")
	return err == nil
}

// The three rounds with files. Raft, gossip, the cluster RPC, a client, files and an application work between nodes
// that are a round apart. A node that misses round 2 is partitioned by round 3, says so, and returns with its data.
func TestAlsoTrust(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	ctx := testContext(t, 4*time.Minute)
	cfgs := clusterConfigs(t, 3)
	old := cfgs[0].Secret
	fresh := node.SecretText(node.NewSecret())
	port := reservePorts(t, 1)
	cfgs[0].Apps = []node.App{{Name: "traefik", Port: port, Listen: "0.0.0.0"}}
	nodes := make([]*node.Node, 3)
	restart := func(i int, shows, also node.Secret) {
		t.Helper()
		if nodes[i] != nil {
			if err := nodes[i].Close(); err != nil {
				t.Fatal(err)
			}
		}
		cfgs[i].Secret, cfgs[i].AlsoTrust = shows, also
		nodes[i] = start(t, cfgs[i])
	}
	together := func(what string, nodes ...*node.Node) {
		t.Helper()
		for _, n := range nodes {
			put(t, ctx, n)
			eventually(t, what, n, func() bool {
				reported := 0
				for _, m := range n.Status().Members {
					c := cfgs[slices.IndexFunc(cfgs, func(c node.Config) bool { return m.Name == "" || c.Name == m.Name })]
					if m.Shows == must(c.Secret.Fingerprint()) && m.AlsoTrusts == must(c.AlsoTrust.Fingerprint()) &&
						(m.Self || (m.Gossip == "alive" && m.RPC == "ok")) {
						reported++
					}
				}
				return reported == len(nodes)
			})
		}
	}

	restart(0, old, fresh)
	restart(1, old, fresh)
	restart(2, old, node.Secret{})
	together("in round 1", nodes...)
	early := must(nodes[0].AppCertificate(ctx, "traefik"))
	restart(2, old, fresh)
	put(t, ctx, nodes[2])

	restart(0, fresh, old)
	together("in round 2", nodes...)
	late := must(nodes[0].AppCertificate(ctx, "traefik"))
	if !appAdmits(ctx, port, early) || !appAdmits(ctx, port, late) {
		t.Error("in round 2 the application is refused")
	}
	job := clientOf(cfgs[0])
	job.AlsoTrust = old
	client := start(t, job)
	put(t, ctx, client)
	if err := client.Close(); err != nil {
		t.Error(err)
	}
	dir := testenv.ShortDir(t)
	if err := os.WriteFile(filepath.Join(dir, "a"), []byte("a"), 0o644); err != nil {
		t.Fatal(err)
	}
	if _, err := nodes[0].Files("index").Put(ctx, dir); err != nil { // it counts once a second machine has fetched it
		t.Errorf("files in round 2: %v", err)
	}
	restart(1, fresh, old)
	put(t, ctx, nodes[1])

	restart(0, fresh, node.Secret{})
	restart(1, fresh, node.Secret{})
	together("in round 3", nodes[:2]...)
	if appAdmits(ctx, port, early) || !appAdmits(ctx, port, late) {
		t.Error("after round 3 exactly the certificate of the new secret must count")
	}
	eventually(t, "it reports why it is partitioned", nodes[2], func() bool {
		p, reported := findProblem(nodes[2], "other-secret")
		follows, stays := findProblem(nodes[2], "no-quorum") // programs know that code
		return reported && stays && follows.Do == p.Do && !nodes[2].Status().Quorum && strings.Contains(p.What, "n1") && strings.Contains(p.What, "n2")
	})
	id := nodes[2].Status().Etcd.MemberID
	restart(2, fresh, node.Secret{})
	together("at the end", nodes...)
	if now := nodes[2].Status().Etcd.MemberID; now != id {
		t.Errorf("it was member %s, and is %s", id, now)
	}
}

func TestAlsoTrustRefused(t *testing.T) {
	t.Parallel()
	if _, err := (node.Config{AlsoTrust: node.SecretText(node.NewSecret())}).Check(); !errors.Is(err, node.ErrConfig) {
		t.Errorf("without Join: %v", err)
	}
	cfg := clusterConfigs(t, 1)[0]
	for want, also := range map[string]node.Secret{"secret-file": node.SecretFile(filepath.Join(testenv.ShortDir(t), "gone")),
		"secret-empty": node.SecretText("")} {
		cfg.AlsoTrust = also
		n, err := node.Start(testContext(t, time.Minute), cfg)
		if err == nil {
			n.Close()
		}
		if p, ok := errors.AsType[*node.Error](err); !ok || p.Code != want || !strings.HasPrefix(p.What, "AlsoTrust: ") {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

package node_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
)

// Two nodes with mismatched configurations start, wait, and both report the mismatch and the peer. The third node is
// down, so no cluster can form.
func TestMismatchedNodes(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	for _, tt := range []struct {
		name   string
		change func(t *testing.T, a, b *node.Config)
		code   string
		a, b   []string // substrings of each node's problem; nil skips the check
	}{
		{name: "voters differ", code: "voters-differ", change: func(_ *testing.T, _, b *node.Config) { b.Voters = 2 },
			a: []string{"3 here, 2 at n2", `same "voters"`}, b: []string{"2 here, 3 at n1"}},
		{name: "join lists differ", code: "join-differs", change: func(_ *testing.T, _, b *node.Config) {
			b.Join = append([]string{"127.0.0.1:19999"}, b.Join[:2]...)
		}, a: []string{"at n2", "19999", "same join list"}, b: []string{"at n1"}},
		{name: "other secret", code: "seed-other-secret", change: func(_ *testing.T, _, b *node.Config) { b.Secret = node.SecretText(node.NewSecret()) },
			a: []string{"a different cluster secret or cluster name", "sha256sum"}, b: []string{"a different cluster secret"}},
		{name: "other cluster name", code: "seed-other-secret", change: func(_ *testing.T, _, b *node.Config) { b.Cluster = "tset" },
			a: []string{"or cluster name"}, b: []string{"or cluster name"}},
		{name: "one name for two", code: "name-twice", change: func(_ *testing.T, a, b *node.Config) { b.Name = a.Name },
			a: []string{"two nodes have the name n1"}, b: []string{"the other one is n1"}},
		{name: "an address where nobody is", code: "seed-silent", change: func(*testing.T, *node.Config, *node.Config) {},
			a: []string{"{third} unreachable", "start it, or open its"}, b: []string{"{third}"}},
		{name: "an address where something else is", code: "seed-stranger", change: func(t *testing.T, a, _ *node.Config) { serveHTTP(t, a.Join[2]) },
			a: []string{"{third} is not a node"}, b: []string{"{third}", "ss -ltnp"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			cfgs := clusterConfigs(t, 3)
			tt.change(t, &cfgs[0], &cfgs[1])
			a, b := start(t, cfgs[0]), start(t, cfgs[1])
			third := cfgs[0].Join[2]
			for n, substrings := range map[*node.Node][]string{a: tt.a, b: tt.b} {
				for i := range substrings {
					substrings[i] = strings.ReplaceAll(substrings[i], "{third}", third)
				}
				if substrings != nil {
					awaitProblemText(t, n, tt.code, substrings...)
				}
			}
			for _, n := range []*node.Node{a, b} {
				ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
				err := n.Ready(ctx)
				cancel()
				if !errors.Is(err, node.ErrNoQuorum) || n.Status().Phase != node.Waiting {
					t.Errorf("%s is %s, Ready: %v", n.Status().Name, n.Status().Phase, err)
				}
			}
		})
	}
}

// serveHTTP runs an unrelated server on the cluster RPC port that belongs to the gossip address.
func serveHTTP(t *testing.T, gossip string) {
	t.Helper()
	host, port, err := net.SplitHostPort(gossip)
	if err != nil {
		t.Fatal(err)
	}
	var p int
	if _, err := fmt.Sscan(port, &p); err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("tcp", fmt.Sprintf("%s:%d", host, p+1))
	if err != nil {
		t.Fatal(err)
	}
	s := &http.Server{Handler: http.NotFoundHandler(), ReadHeaderTimeout: time.Second}
	done := make(chan struct{})
	go func() {
		defer close(done)
		s.Serve(l)
	}()
	t.Cleanup(func() {
		s.Close()
		<-done
	})
}

// Two voters form a cluster, and warn about their even number.
func TestEvenVoters(t *testing.T) {
	t.Parallel()
	cfgs := clusterConfigs(t, 2)
	ctx := testContext(t, 20*time.Second)
	for _, n := range []*node.Node{start(t, cfgs[0]), start(t, cfgs[1])} {
		if err := n.Ready(ctx); err != nil {
			t.Fatal(err)
		}
		awaitProblemText(t, n, "voters-even", "2 machines tolerate no more failures than 1")
	}
}

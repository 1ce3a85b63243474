package node_test

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
)

// unreachablePeersConfig configures one node of three, whose peers have addresses that are reserved for documentation.
func unreachablePeersConfig(t *testing.T) processConfig {
	t.Helper()
	c, _ := toProcessConfig(t, clusterConfigs(t, 1)[0])
	c.Join = nil
	for i := range 3 {
		c.Join = append(c.Join, fmt.Sprintf("192.0.2.%d:%d", i+1, c.BasePort))
	}
	c.Advertise = "192.0.2.1"
	c.Under = ownNetwork(t, "ip address add 192.0.2.1/32 dev lo") // so no packet leaves this machine
	return c
}

// ownNetwork returns a command that runs a program in a new network namespace, after the shell command setup.
func ownNetwork(t *testing.T, setup string) []string {
	t.Helper()
	under := []string{"unshare", "-rn", "sh", "-c", "ip link set lo up && " + setup + ` && exec "$0"`}
	if out, err := exec.Command(under[0], append(under[1:], "true")...).CombinedOutput(); err != nil {
		t.Skipf("cannot create a network namespace: %v: %s", err, out)
	}
	return under
}

// The first of three nodes starts immediately, and reports the peers that it is waiting for.
func TestStartWithTwoPeersDown(t *testing.T) {
	t.Parallel()
	c := unreachablePeersConfig(t)
	began := time.Now()
	r, stop := startProcess(t, c) // which waits for Start
	t.Logf("Start took %v", time.Since(began))
	awaitRemoteStatus(t, "both are named", r, func(s node.Status) bool {
		var text string
		for _, p := range s.Problems {
			text += p.String()
		}
		return s.Phase == node.Waiting && strings.Contains(text, c.Join[1]) && strings.Contains(text, c.Join[2])
	})
	t.Logf("Status named both after %v", time.Since(began))
	if err := stop(); err != nil {
		t.Error(err)
	}
}

// A node with data starts while the network is down, and reports the network problem.
func TestStartWithoutANetwork(t *testing.T) {
	t.Parallel()
	c, _ := toProcessConfig(t, clusterConfigs(t, 1)[0])
	c.Join = []string{fmt.Sprintf("10.98.7.1:%d", c.BasePort)}
	for _, tt := range []struct {
		setup       string
		wantProblem bool
	}{{"ip address add 10.98.7.1/32 dev lo", false}, {"true", true}} {
		c.Under = ownNetwork(t, tt.setup)
		r, stop := startProcess(t, c)
		if err := r.WaitReady(testContext(t, 20*time.Second), true); err != nil {
			t.Fatal(err)
		}
		s, err := r.Status(t.Context())
		reported := slices.ContainsFunc(s.Problems, func(p node.Problem) bool { return p.Code == "advertise" && strings.Contains(p.What, "cannot be found") })
		if err != nil || reported != tt.wantProblem {
			t.Errorf("after %s: problems %v, %v", tt.setup, s.Problems, err)
		}
		if err := stop(); err != nil {
			t.Error(err)
		}
	}
}

// A cluster forms, and admits a node, although the environment names a proxy that leads nowhere. Go exempts loopback
// from a proxy, and reads the environment once, so the test runs itself in a network of its own.
func TestProxyInTheEnvironment(t *testing.T) {
	t.Parallel()
	testenv.Long(t)
	const proxy, address = "http://127.0.0.1:1", "192.0.2.1"
	if os.Getenv("HTTPS_PROXY") != proxy {
		under := ownNetwork(t, "ip address add "+address+"/32 dev lo")
		under[len(under)-1] += " -test.run=" + t.Name()
		child := exec.CommandContext(t.Context(), under[0], append(under[1:], os.Args[0])...)
		child.Env = append(os.Environ(), "HTTPS_PROXY="+proxy, "NO_PROXY=", "no_proxy=")
		if out, err := child.CombinedOutput(); err != nil || !strings.Contains(string(out), "PASS") {
			t.Errorf("%v: %s", err, out)
		}
		return
	}
	cfgs := clusterConfigs(t, 4)
	var join []string
	for _, c := range cfgs[:3] {
		join = append(join, fmt.Sprintf("%s:%d", address, c.BasePort))
	}
	var nodes []*node.Node
	for i, c := range cfgs {
		c.Join, c.Advertise = join, address
		n := must(node.Start(t.Context(), c))
		defer n.Close()
		if nodes = append(nodes, n); i >= 2 {
			putKey(t, n, "k")
		}
	}
	eventually(t, "the fourth node has a replica", nodes[3], func() bool { return nodes[3].Status().Etcd.Applied > 0 })
}

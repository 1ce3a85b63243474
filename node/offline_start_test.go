package node_test

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/node"
)

// unreachablePeersConfig configures one node of three, whose peers have addresses that are reserved for documentation.
func unreachablePeersConfig(t *testing.T, env ...string) processConfig {
	t.Helper()
	c, _ := toProcessConfig(t, clusterConfigs(t, 1)[0])
	c.Join = nil
	for i := range 3 {
		c.Join = append(c.Join, fmt.Sprintf("192.0.2.%d:%d", i+1, c.BasePort))
	}
	c.Advertise, c.Env = "192.0.2.1", env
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

// An HTTP proxy in the environment would intercept peer traffic.
func TestProxyInTheEnvironment(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		no   string
		want []string
	}{
		{"", []string{"add 192.0.2.2,192.0.2.3 to NO_PROXY", "proxy.corp:3128"}},
		{"192.0.2.2", []string{"data for 192.0.2.3 would go", "add 192.0.2.3 to NO_PROXY"}},
		{"192.0.2.0/24", nil},
	} {
		t.Run(tt.no, func(t *testing.T) {
			t.Parallel()
			r, _ := startProcess(t, unreachablePeersConfig(t, "HTTPS_PROXY=http://user:hunter2@proxy.corp:3128", "NO_PROXY="+tt.no))
			awaitRemoteStatus(t, "the proxy problem is as expected", r, func(s node.Status) bool {
				i := slices.IndexFunc(s.Problems, func(p node.Problem) bool { return p.Code == "proxy" })
				if i < 0 {
					return tt.want == nil && len(s.Problems) > 0
				}
				for _, w := range tt.want {
					if !strings.Contains(s.Problems[i].String()+s.Problems[i].Do, w) {
						return false
					}
				}
				return tt.want != nil && !strings.Contains(s.Problems[i].String(), "hunter2")
			})
		})
	}
}

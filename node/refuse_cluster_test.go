package node_test

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
)

// Start rejects invalid cluster configurations.
func TestStartRefusesInACluster(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	valid := func(t *testing.T) node.Config { return clusterConfigs(t, 3)[0] }
	modified := func(change func(c *node.Config)) func(*testing.T, string) node.Config {
		return func(t *testing.T, _ string) node.Config {
			c := valid(t)
			change(&c)
			return c
		}
	}
	single := func(c node.Config) func(*testing.T, string) node.Config {
		return func(*testing.T, string) node.Config { return c }
	}
	for _, tt := range []refusal{
		{
			name:   "Cluster without Join",
			cfg:    single(node.Config{Cluster: "acme"}),
			want:   node.ErrConfig,
			text:   "Cluster is set without Join",
			advice: `set "Join"`,
		},
		{
			name:   "Secret without Join",
			cfg:    single(node.Config{Secret: node.SecretText("x")}),
			want:   node.ErrConfig,
			text:   "three separate clusters",
			advice: "remove Secret",
		},
		{
			name:   "StartAlone without Join",
			cfg:    single(node.Config{StartAlone: true}),
			want:   node.ErrConfig,
			text:   "StartAlone is set without Join",
			advice: `set "Join"`,
		},
		{name: "Voters without Join", cfg: single(node.Config{Voters: 3}), want: node.ErrConfig, text: "Voters is set without Join", advice: "remove Voters"},
		{name: "Listen without Join", cfg: single(node.Config{Listen: "10.0.0.1"}), want: node.ErrConfig, text: "Listen is set without", advice: `set "Join"`},
		{
			name:   "Advertise without Join",
			cfg:    single(node.Config{Advertise: "10.0.0.1"}),
			want:   node.ErrConfig,
			text:   "Advertise is set without",
			advice: `set "Join"`,
		},
		{name: "BasePort without Join", cfg: single(node.Config{BasePort: 4780}), want: node.ErrConfig, text: "BasePort is set without", advice: `set "Join"`},
		{name: "Ports without Join", cfg: single(node.Config{Ports: &node.Ports{}}), want: node.ErrConfig, text: "Ports is set without", advice: `set "Join"`},
		{
			name:   "Join without Cluster",
			cfg:    modified(func(c *node.Config) { c.Cluster = "" }),
			want:   node.ErrConfig,
			text:   "Join is set without Cluster",
			advice: "same name on all nodes",
		},
		{
			name:   "Join without Secret",
			cfg:    modified(func(c *node.Config) { c.Secret = node.Secret{} }),
			want:   node.ErrConfig,
			text:   "authenticate each other",
			advice: "peer secret new",
		},
		{
			name:   "Join without DataDir",
			cfg:    modified(func(c *node.Config) { c.DataDir = "" }),
			want:   node.ErrConfig,
			text:   "which cluster it agreed to form",
			advice: "set DataDir",
		},
		{name: "eight voters", cfg: modified(func(c *node.Config) { c.Voters = 8 }), want: node.ErrConfig, text: "Voters is 8", advice: "3, or 5"},
		{name: "eight machines", cfg: modified(func(c *node.Config) {
			c.Join = strings.Fields("10.0.0.1 10.0.0.2 10.0.0.3 10.0.0.4 10.0.0.5 10.0.0.6 10.0.0.7 10.0.0.8")
		}), want: node.ErrConfig, text: "Voters is 8", advice: "set Voters to 5"}, // 3 would wait forever: they are no majority of the eight
		{name: "minus one voters", cfg: modified(func(c *node.Config) { c.Voters = -1 }), want: node.ErrConfig, text: "1 to 7", advice: "3, or 5"},
		{
			name:   "a cluster name with a dot",
			cfg:    modified(func(c *node.Config) { c.Cluster = "acme.example" }),
			text:   "acme.example",
			advice: "on every machine",
		},
		{name: "a cluster name in capitals", cfg: modified(func(c *node.Config) { c.Cluster = "ACME" }), text: "ACME", advice: "on every machine"},
		{
			name:   "BasePort and Ports",
			cfg:    modified(func(c *node.Config) { c.Ports = &node.Ports{} }),
			want:   node.ErrConfig,
			text:   "same ports",
			advice: "remove one",
		},
		{
			name:   "BasePort too high",
			cfg:    modified(func(c *node.Config) { c.BasePort = 65534 }),
			want:   node.ErrConfig,
			text:   "two ports after it",
			advice: "65532",
		},
		{name: "ports that collide", cfg: modified(func(c *node.Config) {
			c.Ports, c.BasePort = &node.Ports{Gossip: c.BasePort, RPC: c.BasePort}, 0
		}), want: rules.ErrPort, text: "port are both", advice: "ports"},
		{
			name:   "Listen is a name",
			cfg:    modified(func(c *node.Config) { c.Listen = "eth0" }),
			want:   node.ErrConfig,
			text:   `Listen is "eth0"`,
			advice: "an IP address",
		},
		{
			name:   "Listen is another machine's",
			cfg:    modified(func(c *node.Config) { c.Listen = "192.0.2.1" }),
			want:   rules.ErrPort,
			text:   "cannot be opened",
			advice: "address of this machine",
		},
		{
			name:   "Advertise is link-local",
			cfg:    modified(func(c *node.Config) { c.Advertise = "fe80::1%eth0" }),
			want:   bootstrap.ErrAdvertise,
			text:   "link-local",
			advice: "static, DHCP or unique local",
		},
		{
			name:   "Advertise has a port",
			cfg:    modified(func(c *node.Config) { c.Advertise = "10.0.0.1:1" }),
			want:   bootstrap.ErrAdvertise,
			text:   "it has a port",
			advice: "an IP address of this machine",
		},
		{
			name:   "Join has a name beside loopback",
			cfg:    modified(func(c *node.Config) { c.Join[2] = "box3.example" }),
			want:   bootstrap.ErrJoin,
			text:   "together with box3.example",
			advice: "host name",
		},
		{
			name:   "Join is one name",
			cfg:    modified(func(c *node.Config) { c.Join = []string{"app"} }),
			want:   node.ErrConfig,
			text:   "resolve to all of them",
			advice: "dns:app",
		},
		{
			name:   "Join names no machine",
			cfg:    modified(func(c *node.Config) { c.Join, c.Voters = []string{"dns:app"}, 0 }),
			want:   node.ErrConfig,
			text:   "Voters is not set",
			advice: "set Voters to 3",
		},
		{
			name:   "Join has a command",
			cfg:    modified(func(c *node.Config) { c.Join[2] = "exec:/bin/peers" }),
			want:   bootstrap.ErrJoin,
			text:   "only peer run",
			advice: "Discover",
		},
		{
			name:   "LeaveOnClose without Join",
			cfg:    single(node.Config{LeaveOnClose: true}),
			want:   node.ErrConfig,
			text:   "LeaveOnClose is set without",
			advice: `set "Join"`,
		},
		{
			name:   "Join is link-local",
			cfg:    modified(func(c *node.Config) { c.Join = []string{"fe80::1", "fe80::2", "fe80::3"} }),
			want:   bootstrap.ErrJoin,
			text:   "one link only",
			advice: "unique local",
		},
		{
			name:   "Join has loopback beside others",
			cfg:    modified(func(c *node.Config) { c.Join[0] = "10.0.0.1" }),
			want:   bootstrap.ErrJoin,
			text:   "together with 10.0.0.1",
			advice: "ip -brief address",
		},
		{
			name:   "Join has one machine twice",
			cfg:    modified(func(c *node.Config) { c.Join[1] = c.Join[0] }),
			want:   bootstrap.ErrJoin,
			text:   "twice",
			advice: "remove one",
		},
		{name: "a typed secret", cfg: modified(func(c *node.Config) { c.Secret = node.SecretText("hunter2") }), text: "secret", advice: "peer secret new"},
		{name: "a secret file open to others", cfg: func(t *testing.T, dir string) node.Config {
			c := valid(t)
			file := filepath.Join(dir, "secret")
			if err := os.WriteFile(file, []byte(node.NewSecret()), 0o644); err != nil {
				t.Fatal(err)
			}
			c.Secret = node.SecretFile(file)
			return c
		}, text: "0644", advice: "chmod 0600"},
		{name: "no secret file", cfg: modified(func(c *node.Config) { c.Secret = node.SecretFile("/nowhere/secret") }), text: "/nowhere/secret", advice: ""},
		{name: "gossip port in use", cfg: inUse("tcp", 0), want: rules.ErrPort, text: "gossip port", advice: "ss -lntup"},
		{name: "gossip's UDP port in use", cfg: inUse("udp", 0), want: rules.ErrPort, text: "gossip port", advice: "ss -lntup"},
		{name: "cluster RPC port in use", cfg: inUse("tcp", 1), want: rules.ErrPort, text: "cluster RPC port", advice: "ss -lntup"},
		{name: "raft port in use", cfg: inUse("tcp", 2), want: rules.ErrPort, text: "raft port", advice: "ss -lntup"},
		{name: "data of another cluster", cfg: func(t *testing.T, _ string) node.Config {
			c := formedConfig(t)
			c.Cluster = "other"
			return c
		}, want: node.ErrDataDir, text: "belongs to cluster test", advice: `set "Cluster" to test`},
		{name: "data of a cluster without Join", cfg: func(t *testing.T, _ string) node.Config {
			return node.Config{DataDir: formedConfig(t).DataDir}
		}, want: node.ErrDataDir, text: "belongs to a node of cluster test", advice: "as they were"},
		{name: "data of a single node with Join", cfg: func(t *testing.T, _ string) node.Config {
			c := valid(t)
			n := start(t, node.Config{DataDir: c.DataDir})
			if err := n.Close(); err != nil {
				t.Fatal(err)
			}
			return c
		}, want: node.ErrDataDir, text: "belongs to a single node", advice: "set StartAlone on all nodes"},
	} {
		t.Run(tt.name, tt.run)
	}
}

// inUse occupies one of a node's ports.
func inUse(network string, offset int) func(*testing.T, string) node.Config {
	return func(t *testing.T, _ string) node.Config {
		t.Helper()
		c := clusterConfigs(t, 3)[0]
		addr := fmt.Sprintf("127.0.0.1:%d", c.BasePort+offset)
		var taken interface{ Close() error }
		var err error
		if network == "udp" {
			taken, err = net.ListenPacket(network, addr)
		} else {
			taken, err = net.Listen(network, addr)
		}
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { taken.Close() })
		return c
	}
}

// formedConfig returns the configuration of a stopped node that has formed the cluster "test".
func formedConfig(t *testing.T) node.Config {
	t.Helper()
	c := clusterConfigs(t, 1)[0]
	n := start(t, c)
	if err := n.Ready(testContext(t, 20*time.Second)); err != nil {
		t.Fatal(err)
	}
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	return c
}

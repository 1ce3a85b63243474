package node_test

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
)

// Preflight returns the same errors as Start, and leaves nothing behind. A running node is no error.
func TestPreflight(t *testing.T) {
	t.Parallel()
	dir := testenv.ShortDir(t)
	at := func(names ...string) string { return filepath.Join(append([]string{dir}, names...)...) }
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(os.WriteFile(at("file"), nil, 0o600))
	must(os.MkdirAll(at("taken", "peer.sock"), 0o700))
	must(os.MkdirAll(at("open"), 0o700))
	must(os.Chmod(at("open"), 0o777))
	must(os.MkdirAll(at("headless", "etcd"), 0o700))
	must(os.MkdirAll(at("torn"), 0o700))
	must(os.WriteFile(at("torn", "state.json"), []byte("{"), 0o600))
	must(os.MkdirAll(at("busy"), 0o700))
	other, err := net.Listen("unix", at("busy", "peer.sock"))
	must(err)
	defer other.Close()
	busy, err := net.Listen("tcp", "127.0.0.1:0")
	must(err)
	defer busy.Close()
	port := busy.Addr().(*net.TCPAddr).Port
	secret := node.SecretText(node.NewSecret())
	cluster := func(c node.Config) node.Config {
		c.Cluster = "acme"
		c.Secret = secret
		c.DataDir = at("new")
		return c
	}
	for name, c := range map[string]node.Config{
		"a group that does not exist":      {DataDir: at("new"), Socket: at("run", "peer.sock"), SocketGroup: "no-such-group"},
		"a socket that is a directory":     {DataDir: at("new"), Socket: at("taken", "peer.sock")},
		"a socket below a file":            {DataDir: at("new"), Socket: at("file", "peer.sock")},
		"a socket where everybody writes":  {DataDir: at("new"), Socket: at("open", "peer.sock")},
		"a socket that another node uses":  {DataDir: at("new"), Socket: at("busy", "peer.sock")},
		"a data directory that is a file":  {DataDir: at("file")},
		"a data directory below a file":    {DataDir: at("file", "d")},
		"a data directory open to others":  {DataDir: at("open")},
		"data without a state file":        {DataDir: at("headless")},
		"a damaged state file":             {DataDir: at("torn")},
		"a port that is in use":            cluster(node.Config{Join: []string{"127.0.0.1:" + strconv.Itoa(port)}, Ports: &node.Ports{Gossip: port}}),
		"an address of another machine":    cluster(node.Config{Join: []string{"127.0.0.1:1"}, Listen: "192.0.2.1"}),
		"a loopback address beside others": cluster(node.Config{Join: []string{"192.0.2.1", "192.0.2.2"}, Advertise: "127.0.0.1"}),
	} {
		before := tree(t, dir)
		err := c.Preflight()
		if after := tree(t, dir); after != before {
			t.Errorf("%s: it left\n%s, before that\n%s", name, after, before)
		}
		n, refused := node.Start(t.Context(), c)
		if refused == nil {
			n.Close()
			t.Errorf("%s: Start accepts it", name)
			continue
		}
		var a, b *node.Error
		if !errors.As(err, &a) || !errors.As(refused, &b) || a.Code != b.Code {
			t.Errorf("%s:\nPreflight returned %v\nStart returned     %v", name, err, refused)
		}
	}

	good := node.Config{DataDir: at("good"), Socket: at("deep", "er", "peer.sock")}
	if err := good.Preflight(); err != nil {
		t.Error(err)
	}
	start(t, good)
	if err := good.Preflight(); err != nil {
		t.Errorf("while it runs: %v", err)
	}

	// A node without a member also occupies its ports and directory.
	waits := cluster(node.Config{Join: []string{busy.Addr().String()}, Ports: &node.Ports{}, StartAlone: true})
	waits.DataDir = at("waits")
	n := start(t, waits)
	if s := n.Status(); s.Etcd.MemberID != "" {
		t.Fatalf("it has a member: %+v", s)
	}
	if err := waits.Preflight(); err != nil {
		t.Errorf("while it waits for a cluster: %v", err)
	}
	if in := node.Inspect(waits); !in.Running || len(in.Problems) > 0 {
		t.Errorf("while it waits for a cluster: %+v", in)
	}
}

func tree(t *testing.T, dir string) string {
	var all []string
	if err := filepath.WalkDir(dir, func(path string, _ os.DirEntry, err error) error {
		all = append(all, path)
		return err
	}); err != nil {
		t.Fatal(err)
	}
	return strings.Join(all, "\n")
}

package node_test

import (
	"errors"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
)

// Each Start error that needs no second process has the right sentinel, text and advice. The leak check in TestMain
// verifies that nothing is left running.
func TestStartRefuses(t *testing.T) {
	for _, tt := range []refusal{
		{
			name:   "WALDir without DataDir",
			cfg:    func(*testing.T, string) node.Config { return node.Config{WALDir: "/x"} },
			want:   node.ErrConfig,
			text:   "without DataDir",
			advice: "set DataDir",
		},
		{
			name:   "SocketGroup without Socket",
			cfg:    func(*testing.T, string) node.Config { return node.Config{SocketGroup: "0"} },
			want:   node.ErrConfig,
			text:   "other users cannot access",
			advice: "set Socket",
		},
		{
			name:   "short TTL",
			cfg:    func(*testing.T, string) node.Config { return node.Config{TTL: time.Second} },
			want:   node.ErrConfig,
			text:   "TTL is 1s",
			advice: "2s or more",
		},
		{
			name:   "uneven TTL",
			cfg:    func(*testing.T, string) node.Config { return node.Config{TTL: 2500 * time.Millisecond} },
			want:   node.ErrConfig,
			text:   "whole seconds",
			advice: "2s or more",
		},
		{name: "timing", cfg: func(*testing.T, string) node.Config {
			return node.Config{Timing: node.Timing{Tick: time.Second, Election: time.Second}}
		}, want: node.ErrConfig, text: "5 to 500 times", advice: "leave Timing zero"},
		{
			name:   "short CertLifetime",
			cfg:    func(*testing.T, string) node.Config { return node.Config{CertLifetime: time.Minute} },
			want:   node.ErrConfig,
			text:   "1m0s",
			advice: "1h or more",
		},
		{name: "CertLifetime with own certificates", cfg: func(*testing.T, string) node.Config {
			return node.Config{CertLifetime: time.Hour, TLS: node.TLS{CAFile: "x"}}
		}, want: node.ErrConfig, text: "together with TLS", advice: "remove one"},
		{name: "own certificates that are not there", cfg: func(t *testing.T, dir string) node.Config {
			return node.Config{TLS: node.TLS{CAFile: filepath.Join(dir, "ca.pem"), CertFile: "c", KeyFile: "k", ServerName: "x"}}
		}, text: "ca.pem", advice: ""},
		{name: "long socket path", cfg: func(t *testing.T, dir string) node.Config {
			return node.Config{Socket: filepath.Join(dir, strings.Repeat("x", 120), "peer.sock")}
		}, want: node.ErrSocket, text: "too long", advice: "shorter path"},
		{name: "the etcd socket alone is too long", cfg: func(t *testing.T, dir string) node.Config {
			return node.Config{Socket: filepath.Join(dir, strings.Repeat("x", 107-len(dir)-len("//etcd.sock")+1), "p")}
		}, want: node.ErrSocket, text: "etcd.sock is too long", advice: "shorter path"},
		{name: "socket named etcd.sock", cfg: func(t *testing.T, dir string) node.Config {
			return node.Config{Socket: filepath.Join(dir, "etcd.sock")}
		}, want: node.ErrSocket, text: "belongs to etcd", advice: "peer.sock"},
		{name: "a file in the socket's place", cfg: func(t *testing.T, dir string) node.Config {
			write(t, filepath.Join(dir, "peer.sock"))
			return node.Config{Socket: filepath.Join(dir, "peer.sock")}
		}, want: node.ErrSocket, text: "not a socket", advice: "move it away"},
		{name: "socket directory open to all", cfg: func(t *testing.T, dir string) node.Config {
			open := filepath.Join(dir, "open")
			mkdir(t, open, 0o777)
			return node.Config{Socket: filepath.Join(open, "peer.sock")}
		}, want: node.ErrSocket, text: "is world-writable", advice: "mkdir -m 0700"},
		{name: "unknown group", cfg: func(t *testing.T, dir string) node.Config {
			return node.Config{Socket: filepath.Join(dir, "s", "peer.sock"), SocketGroup: "no such group"}
		}, want: node.ErrSocket, text: "no such group", advice: "groupadd"},
		{name: "data directory open to others", cfg: func(t *testing.T, dir string) node.Config {
			d := filepath.Join(dir, "data")
			mkdir(t, d, 0o755)
			mkdir(t, filepath.Join(d, "other"), 0o700)
			return node.Config{DataDir: d}
		}, want: node.ErrDataDir, text: "accessible to other users", advice: "chmod 0700"},
		{name: "data directory is a file", cfg: func(t *testing.T, dir string) node.Config {
			write(t, filepath.Join(dir, "data"))
			return node.Config{DataDir: filepath.Join(dir, "data")}
		}, want: node.ErrDataDir, text: "cannot be created", advice: "elsewhere"},
		{name: "data without a state file", cfg: func(t *testing.T, dir string) node.Config {
			d := filepath.Join(dir, "data")
			mkdir(t, d, 0o700)
			mkdir(t, filepath.Join(d, "etcd"), 0o700)
			return node.Config{DataDir: d}
		}, want: node.ErrDataDir, text: "no state file", advice: "peer snapshot restore"},
		{name: "damaged state file", cfg: func(t *testing.T, dir string) node.Config {
			d := filepath.Join(dir, "data")
			mkdir(t, d, 0o700)
			write(t, filepath.Join(d, "state.json"))
			return node.Config{DataDir: d}
		}, text: "state.json", advice: "peer snapshot restore"},
		{name: "secret open to others", cfg: func(t *testing.T, dir string) node.Config {
			d := filepath.Join(dir, "data")
			mkdir(t, d, 0o700)
			if err := os.WriteFile(filepath.Join(d, "cluster.secret"), []byte("x"), 0o644); err != nil {
				t.Fatal(err)
			}
			return node.Config{DataDir: d}
		}, text: "cluster.secret", advice: "chmod"},
	} {
		t.Run(tt.name, tt.run)
	}
}

// refusal is a configuration that Start rejects, with the expected sentinel, text and advice.
type refusal struct {
	name         string
	cfg          func(t *testing.T, dir string) node.Config
	want         error
	text, advice string
}

func (tt refusal) run(t *testing.T) {
	_, err := node.Start(t.Context(), tt.cfg(t, testenv.ShortDir(t)))
	if err == nil {
		t.Fatal("it started")
	}
	if tt.want != nil && !errors.Is(err, tt.want) {
		t.Errorf("err = %v, want %v", err, tt.want)
	}
	p, ok := errors.AsType[*node.Error](err)
	if !ok {
		t.Fatalf("err = %v (%T), want a *node.Error", err, err)
	}
	if p.What == "" || p.Why == "" || p.Do == "" || !strings.Contains(err.Error(), tt.text) || !strings.Contains(p.Do, tt.advice) {
		t.Errorf("problem = %+v, want it to say %q and to do %q", p.Problem, tt.text, tt.advice)
	}
}

func TestSocketInUse(t *testing.T) {
	dir := testenv.ShortDir(t)
	sock := filepath.Join(dir, "peer.sock")
	start(t, node.Config{Socket: sock})
	_, err := node.Start(t.Context(), node.Config{Socket: sock})
	if !errors.Is(err, node.ErrInUse) {
		t.Errorf("err = %v", err)
	}
}

func TestSocketModes(t *testing.T) {
	own := strconv.Itoa(os.Getgid()) // a group that this process may give files to
	for _, tt := range []struct {
		group     string
		dir, sock os.FileMode
	}{{"", 0o700, 0o600}, {own, 0o750, 0o660}} {
		dir := filepath.Join(testenv.ShortDir(t), "run")
		n := start(t, node.Config{Socket: filepath.Join(dir, "peer.sock"), SocketGroup: tt.group})
		for path, want := range map[string]os.FileMode{dir: tt.dir, n.Socket(): tt.sock, filepath.Join(dir, "etcd.sock"): tt.sock} {
			fi, err := os.Stat(path)
			if err != nil {
				t.Fatal(err)
			}
			if got := fi.Mode().Perm(); got != want {
				t.Errorf("%s has mode %#o, want %#o", filepath.Base(path), got, want)
			}
		}
	}
}

// occupy takes the port of a URL.
func occupy(t *testing.T, raw string) {
	t.Helper()
	u, err := url.Parse(raw)
	if err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("tcp", u.Host)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
}

func write(t *testing.T, path string) {
	t.Helper()
	if err := os.WriteFile(path, []byte("not what belongs here"), 0o600); err != nil {
		t.Fatal(err)
	}
}

func mkdir(t *testing.T, path string, mode os.FileMode) {
	t.Helper()
	if err := os.MkdirAll(path, mode); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(path, mode); err != nil {
		t.Fatal(err)
	}
}

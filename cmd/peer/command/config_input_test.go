package command

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Typed and pasted values are normalized, whatever their source.
func TestCleanInput(t *testing.T) {
	t.Setenv("HOME", "/home/ann")
	t.Chdir(t.TempDir())
	for _, tt := range []struct{ env, want string }{
		{`PEER_CLUSTER="acme"`, "cluster: acme\n"}, // docker run --env-file keeps the quotes
		{"PEER_CLUSTER=“acme”", "cluster: acme\n"},
		{`PEER_CLUSTER=""`, ""},
		{`PEER_VOTERS= 3 `, "voters: 3\n"},
		{`PEER_TTL=10 s`, "ttl: 10s\n"},
		{`PEER_DATA_DIR=~/peer`, "data_dir: /home/ann/peer\n"},
		{`PEER_DATA_DIR=~`, "data_dir: /home/ann\n"},
		{`PEER_DATA_DIR="/data"`, "data_dir: /data\n"},
		{`PEER_DATA_DIR=file:///data`, "data_dir: /data\n"},
		{`PEER_SOCKET=unix:///run/peer/peer.sock`, "socket: /run/peer/peer.sock\n"},
		{"PEER_JOIN=10.0.0.1, 10.0.0.2;10.0.0.3\n10.0.0.4 10.0.0.5", "join: [10.0.0.1, 10.0.0.2, 10.0.0.3, 10.0.0.4, 10.0.0.5]\n"},
		{`PEER_JOIN=["10.0.0.1", "10.0.0.2"]`, "join: [10.0.0.1, 10.0.0.2]\n"},
		{`PEER_JOIN=[10.0.0.1]`, "join: [10.0.0.1]\n"},
		{`PEER_JOIN=[fd00::1]`, "join: [\"[fd00::1]\"]\n"},
		{`PEER_JOIN=[fd00::1]:1,[fd00::2]`, "join: [\"[fd00::1]:1\", \"[fd00::2]\"]\n"},
		{`PEER_JOIN=[[fd00::1]:1,[fd00::2]]`, "join: [\"[fd00::1]:1\", \"[fd00::2]\"]\n"},
		{`PEER_TLS_ALLOWED_CNS=Peer One, Peer Two`, "tls:\n  allowed_cns: [\"Peer One\", \"Peer Two\"]\n"},
	} {
		s := emptyConfig()
		if err := errors.Join(s.readEnv([]string{tt.env}), s.rejectSuspect()); err != nil || s.yaml(false) != tt.want {
			t.Errorf("%s: %v, %q, want %q", tt.env, err, s.yaml(false), tt.want)
		}
	}
	s := emptyConfig()
	if err := s.readFile("f", []byte("# K\xf6ln\ncluster: acme # f\xfcr alle\n")); err != nil || s.Cluster != "acme" {
		t.Errorf("a comment in another encoding: %v, %q", err, s.Cluster)
	}
}

// Kubernetes injects variables for each Service. One named peer or peer-base must not configure the node.
func TestServiceLinks(t *testing.T) {
	links := "PEER_SERVICE_HOST=10.96.0.10 PEER_SERVICE_PORT=4780 PEER_SERVICE_PORT_GOSSIP=4780 PEER_PORT=tcp://10.96.0.10:4780 " +
		"PEER_PORT_4780_TCP=tcp://10.96.0.10:4780 PEER_PORT_4780_UDP_PROTO=udp PEER_PORT_4780_TCP_PORT=4780 PEER_PORT_4780_TCP_ADDR=10.96.0.10 " +
		"PEER_BASE_SERVICE_HOST=10.96.0.11 PEER_BASE_PORT=tcp://10.96.0.11:4780 PEER_BASE_PORT_4780_TCP=tcp://10.96.0.11:4780"
	s := emptyConfig()
	if err := s.readEnv(strings.Fields(links + " PEER_CLUSTER=acme")); err != nil || s.yaml(false) != "cluster: acme\n" {
		t.Errorf("%v, %q", err, s.yaml(false))
	}
	if err := emptyConfig().readEnv([]string{"PEER_PORT=4780"}); !strings.Contains(problemText(err), "base_port") {
		t.Errorf("a port that a person has set: %v", err)
	}
}

// A suspect value is an error for a new node, and a warning for a node that has data.
func TestSuspectValues(t *testing.T) {
	t.Setenv("HOME", "/home/ann")
	old := t.TempDir()
	if err := os.Mkdir(filepath.Join(old, "etcd"), 0o700); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct{ env, want string }{
		{"PEER_JOIN=10.0.0.1,,10.0.0.3", `PEER_JOIN: join has an empty item | an unset variable may be the cause: "10.0.0.1,,10.0.0.3"`},
		{"PEER_JOIN=10.0.0.1,10.0.0.2,", "PEER_JOIN: join has an empty item"},
		{"PEER_JOIN=,,", "PEER_JOIN: join has an empty item"},
		{"PEER_NAME=$HOSTNAME", `PEER_NAME: name has "$HOSTNAME" in it | no shell reads this`},
		{"PEER_WAL_DIR=${FAST}/peer", `PEER_WAL_DIR: wal_dir has "${FAST}" in it`},
		{"PEER_WAL_DIR=~nobody-of-that-name/peer", `PEER_WAL_DIR: wal_dir is "~nobody-of-that-name/peer" | ~nobody-of-that-name is not a home directory`},
	} {
		s := emptyConfig()
		s.DataDir = t.TempDir()
		if err := os.WriteFile(filepath.Join(s.DataDir, "state.json"), []byte(`{"format":2,"id":"a44fb4ce062e4acd"}`), 0o600); err != nil {
			t.Fatal(err) // what a refused start leaves
		}
		err := s.readEnv([]string{tt.env})
		if err == nil {
			err = s.rejectSuspect()
		}
		if got := problemText(err); !strings.HasPrefix(got, tt.want) || codeOf(err) != codeConfig {
			t.Errorf("%s: %s", tt.env, got)
		}
		s.DataDir = old
		if err := s.rejectSuspect(); err != nil || len(s.warnings()) != 1 {
			t.Errorf("%s, with data: %v, %q", tt.env, err, s.warnings())
		}
		// An overridden value causes no warning.
		if k := tt.env[:strings.Index(tt.env, "=")]; s.readEnv([]string{k + "=10.0.0.1"}) != nil || len(s.warnings()) != 0 {
			t.Errorf("%s, then replaced: %q", tt.env, s.warnings())
		}
	}
}

// A node whose data is in a directory literally named ~ keeps using it.
func TestLiteralTildeDataDir(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	cwd := t.TempDir()
	t.Chdir(cwd)
	file := []byte("data_dir: ~/peer\n")
	s := emptyConfig()
	if err := s.readFile("f", file); err != nil || s.DataDir != filepath.Join(os.Getenv("HOME"), "peer") || len(s.warnings()) != 0 {
		t.Errorf("a new node: %v, %s, %q", err, s.DataDir, s.warnings())
	}
	if err := os.MkdirAll("~/peer/etcd", 0o700); err != nil {
		t.Fatal(err)
	}
	s = emptyConfig()
	if err := s.readFile("f", file); err != nil || s.DataDir != filepath.Join(cwd, "~/peer") || len(s.warnings()) != 1 {
		t.Errorf("one that has data there: %v, %s, %q", err, s.DataDir, s.warnings())
	}
}

package command

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node"
)

func emptyConfig() *daemonConfig { return &daemonConfig{origins: map[string]string{}} }

// problemText formats the what, why and do of err.
func problemText(err error) string {
	p, ok := errors.AsType[*problem.Error](err)
	if !ok {
		return fmt.Sprint(err)
	}
	return p.What + " | " + p.Why + " | " + p.Do
}

// inFile returns the YAML that sets the key to value.
func (k configKey) inFile(value string) string {
	if g := k.group(); g != k.path {
		return fmt.Sprintf("%s:\n  %s: %s\n", g, strings.TrimPrefix(k.path, g+"."), value)
	}
	return fmt.Sprintf("%s: %s\n", k.path, value)
}

// Every key can be set in the file and in the environment, and means the same.
func TestEveryKey(t *testing.T) {
	for _, k := range configKeys {
		var sample any
		if err := yaml.Unmarshal([]byte(k.sample), &sample); err != nil {
			t.Fatal(err)
		}
		file, env := emptyConfig(), emptyConfig()
		if err := file.readFile("f", []byte(k.inFile(k.sample))); err != nil {
			t.Errorf("%s in the file: %v", k.path, err)
			continue
		}
		if err := env.readEnv([]string{k.env() + "=" + strings.Trim(k.sample, "[]")}); err != nil {
			t.Errorf("%s: %v", k.env(), err)
			continue
		}
		if a, b := k.get(*file), k.get(*env); a != b || a == "" {
			t.Errorf("%s is %q in the file and %q in the environment", k.path, a, b)
		}
		if line := 1 + strings.Count(k.path, "."); file.origins[k.path] != fmt.Sprintf("f:%d", line) || env.origins[k.path] != k.env() {
			t.Errorf("%s comes from %q and %q", k.path, file.origins[k.path], env.origins[k.path])
		}
		// The output survives a round trip.
		again := emptyConfig()
		if err := again.readFile("g", []byte(file.yaml(true))); err != nil || again.yaml(false) != file.yaml(false) {
			t.Errorf("%s is shown as\n%swhich reads as\n%s(%v)", k.path, file.yaml(false), again.yaml(false), err)
		}
	}
}

// Every field that node's errors name has a key.
func TestFieldNames(t *testing.T) {
	source, err := os.ReadFile("../../../internal/problem/field/field.go")
	fields := regexp.MustCompile(`"(.+)" \+ mark \+ "(.+)"`).FindAllStringSubmatch(string(source), -1)
	if err != nil || len(fields) < 20 {
		t.Fatalf("%d fields: %v", len(fields), err)
	}
	for _, f := range fields {
		if !slices.ContainsFunc(configKeys, func(k configKey) bool { return k.path == f[2] || k.group() == f[2] }) {
			t.Errorf("%s stands for %s, which is no key", f[1], f[2])
		}
	}
}

func TestConfigFileRefused(t *testing.T) {
	secret := node.NewSecret()
	for _, tt := range []struct{ file, want string }{
		{"clutser: acme\n", `f:1: unknown key "clutser" | did you mean cluster? | correct or remove it`},
		{"cluster: acme\n\ntiming:\n  tack: 1s\n", `f:4: unknown key "timing.tack" | did you mean tick`},
		{"join_only: true\n", `f:1: unknown key "join_only" | did you mean start_alone`},
		{"secret: " + secret + "\n", `f:1: unknown key "secret" | a secret does not belong here; secret_file names`},
		{secret + ": x\n", `f:1: unknown key (a secret)`},
		{"secret_file: " + secret + "\n", `f:1: secret_file holds a secret | it takes the path`},
		{"ttl: " + secret + "\n", `f:1: ttl is (a secret)`},
		{"cluster: a\nttl: 5s\ncluster: b\n", `f:3: the key "cluster" is duplicated | it was set in line 1 already`},
		{"timing:\n  tick: 1s\n  tick: 2s\n", `f:3: the key "timing.tick" is duplicated | it was set in line 2`},
		{"timing: 100ms\n", `f:1: timing has the wrong type | it takes the keys tick, election | write it as in timing: {tick: …}`},
		{"tls:\n", `f:1: tls has the wrong type`},
		{"cluster:\n", `f:1: cluster has no value`},
		{"cluster: ''\n", `f:1: cluster has no value`},
		{"cluster: [a]\n", `f:1: cluster has the wrong type | it takes one value | write it as in cluster: acme`},
		{"join: 10.0.0.1\n", `f:1: join has the wrong type | it takes a list | write it as in join: [n1.acme.lan, n2.acme.lan, n3.acme.lan]`},
		{"join:\n  - [fd00::1]\n", `f:2: join has the wrong type | it takes a list of single values; what begins with [ needs quotes`},
		{"voters: three\n", `f:1: voters is "three" | it takes an integer | write it as in voters: 3`},
		{"ttl: 10\n", `f:1: ttl is "10" | it has no unit; write 10s`},
		{"- a\n- b\n", `f:1: there are no keys here`},
		{"acme\n", `f:1: there are no keys here`},
		{"cluster: a\n---\nttl: 5s\n", `f:2: a second document begins here`},
		{"name: &a x\ncluster: *a\n", `f:2: cluster is an alias`},
		{"<<: {cluster: a}\n", `f:1: unknown key "<<"`},
		{"cluster: a: b\n", `f is not YAML | `},
		{"a: [\n", `f is not YAML | `},
		{"\tcluster: a\n", `f:1: the line begins with a tab | YAML is indented with spaces | put spaces there`},
		{"JOIN: [a]\n", `f:1: unknown key "JOIN" | did you mean join`},
		{"dataDir: /a\n", `f:1: unknown key "dataDir" | did you mean data_dir`},
		{"peers: [a]\n", `f:1: unknown key "peers" | did you mean join`},
		{"```yaml\ncluster: a\n```\n", "f:1: the line ``` is not YAML | it is part of the page"},
		{"name: a\ncluster:\u00a0acme\n", `f:2: the invisible character U+00A0 is not a space`},
		{"cluster:acme\n", `f:1: there is no space after cluster:`},
		{"cluster = acme\n", `f:1: cluster is followed by =`},
		{"cluster: a\njoin： [a]\n", `f:2: '：' (U+FF1A) stands where : belongs`},
		{"cluster: a\nname: K\xf6ln\n", `f:2: the byte 0xf6 is not UTF-8 | the file was saved in another encoding`},
	} {
		err := emptyConfig().readFile("f", []byte(tt.file))
		if got := problemText(err); !strings.HasPrefix(got, tt.want) || strings.Contains(got, secret) || codeOf(err) != codeConfig {
			t.Errorf("%q: %q (code %d), want %q", tt.file, got, codeOf(err), tt.want)
		}
	}
}

func TestEnvironment(t *testing.T) {
	for _, tt := range []struct {
		env  string
		want string // the configuration, or the beginning of the error
	}{
		{"HOME=/root PEERS=3 PEER=x", ""},
		{"PEER_CLUSTER=acme PEER_JOIN=10.0.0.1,10.0.0.2", "cluster: acme\njoin: [10.0.0.1, 10.0.0.2]\n"},
		{"PEER_TIMING_TICK=50ms", "timing:\n  tick: 50ms\n"},
		{"PEER_TTL= PEER_SOCKET=", ""},
		{"PEER_SOCKET=/run/a/peer.sock", "socket: /run/a/peer.sock\n"},
		{"PEER_SOCKET=/run/a/peer.sock PEER_LOCK_KEY=/quorate/v1/lock/x/1 PEER_FENCE=7", ""}, // peer lock x -- peer run
		{"PEER_FENCE=7", ""},
		{"PEER_CLUTSER=acme", "the environment has the unknown variable PEER_CLUTSER | did you mean PEER_CLUSTER? | correct it, or unset PEER_CLUTSER"},
		{"PEER_Z=1 PEER_A=1", "the environment has the unknown variable PEER_A "},
		{"PEER_SECRET=quorate1-abc", "the environment has the unknown variable PEER_SECRET | a secret does not belong here; secret_file"},
		{"PEER_JOIN_ONLY=true", "the environment has the unknown variable PEER_JOIN_ONLY | did you mean start_alone"},
		{"PEER_SECRET_FILE=quorate1-abc", "PEER_SECRET_FILE: secret_file holds a secret"},
		{"PEER_VOTERS=x", `PEER_VOTERS: voters is "x"`},
	} {
		s := emptyConfig()
		err := s.readEnv(strings.Fields(tt.env))
		if err != nil {
			if got := problemText(err); tt.want == "" || !strings.HasPrefix(got, tt.want) || strings.Contains(got, "quorate1-") || codeOf(err) != codeConfig {
				t.Errorf("%s: %s", tt.env, got)
			}
			continue
		}
		if got := s.yaml(false); got != tt.want {
			t.Errorf("%s: got\n%swant\n%s", tt.env, got, tt.want)
		}
	}
}

// Errors from node name the configuration keys, and where they were set.
func TestTranslateError(t *testing.T) {
	for _, tt := range []struct{ file, want string }{
		{"cluster: acme\n", "cluster is set without join | a node without join is standalone, " +
			"so three such nodes would be three separate clusters (cluster is set in f:1) | set \"join\" to the addresses of all nodes, or remove cluster"},
		{"join: [10.0.0.1]\n", "join is set without cluster | "},
		{"ttl: 1s\n", "ttl is 1s | leases last whole seconds, and under 2 s an election alone would expire them (ttl is set in f:1) | set \"ttl\" to 2s"},
		{"timing: {tick: 1s, election: 1s}\n", "timing is 1s and 1s | timing.election must be 5 to 500 times timing.tick"},
		{"base_port: 4780\n", "base_port is set without join | "},
		{"cluster: acme\njoin: [10.0.0.1]\nbase_port: 1\nports: {raft: 2}\n",
			"base_port is set together with ports | both set the same ports (base_port is set in f:3, ports.raft is set in f:4)"},
		{"cluster: Acme\njoin: [10.0.0.1]\n", ""},
		{"apps: {DataDir: }\n", `apps has an application called "DataDir" | `},
		{"socket: /Files/Cluster/etcd.sock\n", "socket is /Files/Cluster/etcd.sock | " +
			"that name in the same directory belongs to etcd's own socket (socket is set in f:1)"},
		{"files: {rate: 1k}\n", "files.rate is 1024 bytes a second | files would be copied too slowly (files.rate is set in f:1)"},
		{"cluster: acme\njoin: [gw-a]\n", "join has only the host name gw-a | "},
	} {
		s := emptyConfig()
		if err := s.readFile("f", []byte(tt.file)); err != nil {
			t.Fatal(err)
		}
		err := s.complete()
		if got := problemText(err); !strings.HasPrefix(got, tt.want) || codeOf(err) != codeConfig {
			t.Errorf("%q: got  %s\nwant %s", tt.file, got, tt.want)
		}
	}
}

// An error that names no field still says where its key was set.
func TestTranslateErrorBySentinel(t *testing.T) {
	for file, want := range map[string]string{
		"cluster: Client\njoin: [10.0.0.1]\n":                "(cluster is set in f:1)",
		"cluster: a\njoin: [10.0.0.1, 10.0.0.1]\n":           "(join is set in f:2)",
		"cluster: a\njoin: [10.0.0.1]\nadvertise: 0.0.0.0\n": "(advertise is set in f:3)",
	} {
		s := emptyConfig()
		if err := s.readFile("f", []byte(file)); err != nil {
			t.Fatal(err)
		}
		if got := problemText(s.complete()); !strings.Contains(got, want) {
			t.Errorf("%q: %s", file, got)
		}
	}
}

// config check rejects what run rejects.
func TestCheckRefuses(t *testing.T) {
	dir := t.TempDir()
	secret := filepath.Join(dir, "secret")
	if err := os.WriteFile(secret, []byte(node.NewSecret()), 0o600); err != nil {
		t.Fatal(err)
	}
	several := "cluster: acme\njoin: [10.0.0.1, 10.0.0.2]\nsecret_file: " + secret + "\n"
	for _, tt := range []struct{ file, want string }{
		{several, "<nil>"},
		{several + "advertise: gw-a.lan\n", `the advertise address "gw-a.lan" cannot be used`},
		{several + "advertise: 127.0.0.1\n", "the advertise address 127.0.0.1 cannot be used"},
		{several + "listen: fe80::1\n", "the listen address fe80::1 cannot be advertised to other nodes"},
		{several + "ports: {gossip: 4780, rpc: 4780}\n", "the gossip port and the cluster RPC port are both 4780"},
		{several + "ports: {gossip: 4780, raft: 70000}\n", "the raft port cannot be 70000"},
		{several + "timing: {tick: 12.5ms, election: 1s}\n", "timing is 12.5ms and 1s"},
		{"socket: /" + strings.Repeat("x", 120) + "/peer.sock\n", "the socket path "},
		{"socket: /run/x/etcd.sock\n", "socket is /run/x/etcd.sock"},
		{"tls: {server_name: peer.acme}\n", "the TLS configuration is incomplete"},
	} {
		s := emptyConfig()
		err := s.readFile("f", []byte(tt.file))
		if err == nil {
			err = s.complete()
		}
		if err == nil {
			err = s.checkSecrets()
		}
		if got := problemText(err); !strings.HasPrefix(got, tt.want) || (err != nil && codeOf(err) != codeConfig) {
			t.Errorf("%q: got  %s\nwant %s", tt.file, got, tt.want)
		}
	}
}

// A systemd credential is accepted regardless of its file mode. An explicit secret_file takes precedence.
func TestCredential(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("CREDENTIALS_DIRECTORY", dir)
	file := filepath.Join(dir, "cluster.secret")
	if err := os.WriteFile(file, []byte(node.NewSecret()+"\n"), 0o440); err != nil {
		t.Fatal(err)
	}
	s := emptyConfig()
	if err := errors.Join(s.readFile("f", []byte("cluster: acme\njoin: [10.0.0.1]\n")), s.complete(), s.checkSecrets()); err != nil {
		t.Fatal(problemText(err))
	}
	if want := "secret_file: " + file + " # LoadCredential\n"; !strings.Contains(strings.Join(strings.Fields(s.yaml(true)), " "), strings.TrimSpace(want)) {
		t.Errorf("shown is\n%s", s.yaml(true))
	}
	if err := os.Chmod(file, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, []byte("hunter2"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := s.checkSecrets(); err == nil || strings.Contains(problemText(err), "hunter2") {
		t.Errorf("a password is taken for a secret, or shown: %v", err)
	}
	named := filepath.Join(t.TempDir(), "s")
	s = emptyConfig()
	if err := errors.Join(s.readFile("f", []byte("cluster: acme\njoin: [10.0.0.1]\nsecret_file: "+named+"\n")), s.complete()); err != nil {
		t.Fatal(problemText(err))
	}
	if err := s.checkSecrets(); err == nil || !strings.Contains(problemText(err), named) {
		t.Errorf("the file that is named is not read: %v", err)
	}
	for _, none := range []func() error{func() error { return os.WriteFile(file, []byte("none"), 0o600) }, func() error { return os.Remove(file) }} {
		if err := none(); err != nil {
			t.Fatal(err)
		}
		s = emptyConfig()
		if err := errors.Join(s.readFile("f", []byte("cluster: acme\njoin: [10.0.0.1]\n")), s.complete()); err != nil {
			t.Fatal(problemText(err))
		}
		if s.secretFile != defaultSecret {
			t.Errorf("without a credential the secret is in %s", s.secretFile)
		}
	}
}

// Any file is either rejected with a reason or survives a round trip.
func FuzzConfigFile(f *testing.F) {
	for _, k := range configKeys {
		f.Add([]byte(k.inFile(k.sample)))
	}
	f.Add([]byte("name: \"a\\nb\"\njoin: []\nvoters: 0x3\n"))
	f.Add([]byte("? [a]\n: b\n"))
	f.Add([]byte("a: &a [*a]\n---\nb: c\n"))
	f.Fuzz(func(t *testing.T, text []byte) {
		s := emptyConfig()
		if err := s.readFile("f", text); err != nil {
			if codeOf(err) != codeConfig {
				t.Fatalf("code %d: %v", codeOf(err), err)
			}
			return
		}
		shown := s.yaml(true)
		again := emptyConfig()
		if err := again.readFile("g", []byte(shown)); err != nil {
			t.Fatalf("%q is shown as\n%swhich is refused: %v", text, shown, problemText(err))
		}
		if a, b := s.yaml(false), again.yaml(false); a != b {
			t.Fatalf("%q is shown as\n%sand then as\n%s", text, a, b)
		}
	})
}

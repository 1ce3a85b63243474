package clustertest

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

// TestImage runs the image of ../packaging/Dockerfile as ../packaging/README.md says:
// one node with a volume, then the three of compose.yaml.
func TestImage(t *testing.T) {
	t.Parallel()
	e := startEngine(t)
	e.build()
	e.refused()
	e.alone()
	e.three()
}

// An engine is a podman with files and a network of its own. What it does never
// reaches the containers, the images or the firewall of this machine.
type engine struct {
	t     *testing.T
	dir   string
	env   []string
	space string // the process whose mounts and network it has
}

func startEngine(t *testing.T) *engine {
	t.Helper()
	if os.Getuid() != 0 {
		t.Skip("nobody tries the image: containers with networks take root")
	}
	for _, name := range []string{"podman", "docker-compose", "nft", "nsenter"} {
		if _, err := exec.LookPath(name); err != nil {
			t.Skipf("nobody tries the image: %s is not installed", name)
		}
	}
	version, err := output(t, "podman", "--version")
	if err != nil {
		t.Fatal(err)
	}
	var major int
	if _, err := fmt.Sscanf(version, "podman version %d.", &major); err != nil || major < 5 {
		t.Skipf("nobody tries the image: it takes podman 5, and this is %s", version)
	}
	if !slices.ContainsFunc(helperDirs(t), func(dir string) bool { _, err := exec.LookPath(filepath.Join(dir, "aardvark-dns")); return err == nil }) {
		t.Skip("nobody tries the image: aardvark-dns is not installed, which gives containers their names")
	}
	e := &engine{t: t, dir: shortDir(t)}
	e.configure()
	// Podman keeps the addresses that it gave away in /run, whatever its settings say.
	// The shell stays, for threads of the service move to the networks of containers.
	cmd := exec.Command("sh", "-ec", `
		mount -t tmpfs tmpfs /run
		podman system service --time=0 "$DOCKER_HOST" &
		trap "kill $!; wait $!" INT
		wait $!`)
	cmd.Env = e.env
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWNS}
	service := startCommand(t, cmd)
	e.space = strconv.Itoa(cmd.Process.Pid)
	eventually(t, func() (bool, string) {
		_, err := os.Stat(e.socket())
		return err == nil, fmt.Sprintf("%v; podman said:\n%s", err, service.output())
	})
	t.Cleanup(func() { e.podman("rm", "--all", "--force", "--time", "0") })
	return e
}

func (e *engine) socket() string { return filepath.Join(e.dir, "podman.sock") }

// helperDirs are where podman looks for its helpers.
func helperDirs(t *testing.T) []string {
	t.Helper()
	podman, err := exec.LookPath("podman")
	if err != nil {
		t.Fatal(err)
	}
	prefix := filepath.Dir(filepath.Dir(podman))
	return []string{prefix + "/bin", prefix + "/lib/podman", prefix + "/libexec/podman", "/usr/lib/podman", "/usr/libexec/podman"}
}

// configure writes the files that an engine reads instead of those of /etc.
func (e *engine) configure() {
	e.t.Helper()
	// Where this process may not raise its limits, an engine's own are refused.
	var files syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files); err != nil {
		e.t.Fatal(err)
	}
	runtime := ""
	if _, err := exec.LookPath("runc"); err == nil { // crun refuses control groups of both versions
		runtime = `runtime = "runc"`
	}
	for name, text := range map[string]string{
		"storage.conf": fmt.Sprintf("[storage]\ndriver = \"overlay\"\ngraphroot = \"%s/images\"\nrunroot = \"%[1]s/run\"\n", e.dir),
		"containers.conf": fmt.Sprintf(`
[containers]
default_ulimits = ["nofile=%[3]d:%[3]d"]
[engine]
%[4]s
cgroup_manager = "cgroupfs"
events_logger = "file"
exit_command_delay = 0
static_dir = "%[1]s/static"
volume_path = "%[1]s/volumes"
tmp_dir = "%[1]s/tmp"
helper_binaries_dir = ["%[2]s"]
[network]
network_config_dir = "%[1]s/networks"
`, e.dir, strings.Join(helperDirs(e.t), `", "`), files.Max, runtime),
		".config/containers/policy.json":     `{"default": [{"type": "reject"}], "transports": {"containers-storage": {"": [{"type": "insecureAcceptAnything"}]}}}`,
		".config/containers/registries.conf": "", // no image comes from elsewhere
		".docker/config.json":                "{}",
	} {
		path := filepath.Join(e.dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			e.t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			e.t.Fatal(err)
		}
	}
	e.env = append(os.Environ(), "HOME="+e.dir, "XDG_CONFIG_HOME=", "DOCKER_CONFIG=", "DOCKER_HOST=unix://"+e.socket(), "PODMAN_IGNORE_CGROUPSV1_WARNING=1",
		"CONTAINERS_CONF="+e.dir+"/containers.conf", "CONTAINERS_STORAGE_CONF="+e.dir+"/storage.conf")
}

// run runs a command where the engine is.
func (e *engine) run(name string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, "nsenter", append([]string{"--target", e.space, "--mount", "--net", name}, args...)...)
	var stdout, stderr bytes.Buffer
	cmd.Env = e.env
	cmd.Stdout = &stdout
	cmd.Stderr = &stderr
	cmd.WaitDelay = time.Second
	if err := cmd.Run(); err != nil {
		return stdout.String(), fmt.Errorf("%s %s: %w\n%s%s", name, strings.Join(args, " "), err, stdout.String(), stderr.String())
	}
	return strings.TrimSpace(stdout.String()), nil
}

func (e *engine) must(name string, args ...string) string {
	e.t.Helper()
	out, err := e.run(name, args...)
	if err != nil {
		e.t.Fatal(err)
	}
	return out
}

func (e *engine) podman(args ...string) string {
	e.t.Helper()
	return e.must("podman", args...)
}

func (e *engine) compose(args ...string) string {
	e.t.Helper()
	return e.must("docker-compose", append([]string{"--file", filepath.Join(e.dir, "packaging/compose.yaml")}, args...)...)
}

// build makes the image with the binary of the other tests, and the libraries that it is linked
// with, in place of the stage that compiles: that one takes minutes, and the image of Go.
func (e *engine) build() {
	e.t.Helper()
	peer := program(e.t, "peer")
	stage := filepath.Join(e.dir, "stage")
	for _, dir := range []string{"doc", "own/var/lib/peer", "own/run/peer"} {
		if err := os.MkdirAll(filepath.Join(stage, dir), 0o755); err != nil {
			e.t.Fatal(err)
		}
	}
	files := map[string]string{peer: "peer"}
	libraries, _ := e.run("ldd", peer) // fails for a static one
	for word := range strings.FieldsSeq(libraries) {
		if filepath.IsAbs(word) {
			files[word] = "own" + word
		}
	}
	for from, to := range files {
		to = filepath.Join(stage, to)
		if err := os.MkdirAll(filepath.Dir(to), 0o755); err != nil {
			e.t.Fatal(err)
		}
		e.must("cp", "--dereference", from, to)
	}
	dockerfile, err := filepath.Abs("../packaging/Dockerfile")
	if err != nil {
		e.t.Fatal(err)
	}
	e.podman("build", "--build-context", "build="+stage, "--file", dockerfile, "--tag", "peer", stage)
}

// refused: where root's files are mounted, the container says the command that mends it.
func (e *engine) refused() {
	e.t.Helper()
	root := filepath.Join(e.dir, "root")
	if err := os.Mkdir(root, 0o755); err != nil {
		e.t.Fatal(err)
	}
	secret := filepath.Join(root, "secret")
	if err := os.WriteFile(secret, nil, 0o600); err != nil {
		e.t.Fatal(err)
	}
	for say, args := range map[string][]string{
		"install -d -o 10001 -m 0700 /var/lib/peer/node": {"--volume", root + ":/var/lib/peer"},
		"chown 10001 /run/secrets/cluster": {"--volume", secret + ":/run/secrets/cluster:ro", "--env", "PEER_SECRET_FILE=/run/secrets/cluster",
			"--env", "PEER_CLUSTER=acme", "--env", "PEER_JOIN=10.77.0.11"},
	} {
		_, err := e.run("podman", append(append([]string{"run", "--rm"}, args...), "peer")...)
		if code(err) != 78 || !strings.Contains(err.Error(), say) {
			e.t.Errorf("exit %d, want 78 and %q: %v", code(err), say, err)
		}
	}
}

// alone: a node keeps its data when it is stopped, killed, and replaced by another container.
func (e *engine) alone() {
	e.t.Helper()
	run := func() {
		e.t.Helper()
		e.podman("run", "--detach", "--name", "one", "--read-only", "--read-only-tmpfs=false", "--volume", "one:/var/lib/peer", "--volume", "/run/peer", "peer")
		e.podman("exec", "one", "peer", "wait-ready", "--quorum", "--timeout", "1m")
	}
	run()
	if got := e.podman("exec", "one", "peer", "status"); !strings.HasPrefix(got, "in order") {
		e.t.Errorf("peer status: %s", got)
	}
	e.podman("exec", "one", "peer", "kv", "put", "alone", "kept")
	kept := func(after string) {
		e.t.Helper()
		e.podman("exec", "one", "peer", "wait-ready", "--quorum", "--timeout", "1m")
		if got := e.podman("exec", "one", "peer", "kv", "get", "alone"); got != "kept" {
			e.t.Errorf("after %s it has %q", after, got)
		}
	}
	e.podman("kill", "--signal", "KILL", "one")
	e.podman("wait", "one")
	e.podman("start", "one")
	kept("kill -9")
	e.podman("stop", "one")
	if got := e.podman("inspect", "--format", "{{.State.ExitCode}}", "one"); got != "0" {
		e.t.Errorf("stopped, it ends with %s:\n%s", got, e.podman("logs", "one"))
	}
	e.podman("rm", "--volumes", "one")
	run()
	kept("another container")
	e.podman("rm", "--force", "one")
}

// three: compose.yaml makes a cluster, which survives a process, a container and `down`.
func (e *engine) three() {
	e.t.Helper()
	text, err := os.ReadFile("../packaging/compose.yaml")
	if err != nil {
		e.t.Fatal(err)
	}
	if err := os.Mkdir(filepath.Join(e.dir, "packaging"), 0o755); err != nil {
		e.t.Fatal(err)
	}
	secret := filepath.Join(e.dir, "packaging/cluster.secret")
	for path, text := range map[string]string{
		filepath.Join(e.dir, "packaging/compose.yaml"): string(text),
		secret: e.podman("run", "--rm", "peer", "secret", "new") + "\n",
	} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			e.t.Fatal(err)
		}
	}
	if err := os.Chown(secret, 10001, -1); err != nil {
		e.t.Fatal(err)
	}
	ready := func(node string) {
		e.t.Helper()
		e.podman("exec", "quorate-"+node+"-1", "peer", "wait-ready", "--quorum", "--timeout", "1m")
	}
	e.compose("up", "--detach", "--no-build")
	ready("n1") // formed once all are there
	e.podman("healthcheck", "run", "quorate-n1-1")

	pid, err := strconv.Atoi(e.podman("inspect", "--format", "{{.State.Pid}}", "quorate-n1-1"))
	if err != nil || pid <= 1 {
		e.t.Fatalf("the process of n1 is %d: %v", pid, err)
	}
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		e.t.Fatal(err)
	}
	e.podman("exec", "quorate-n2-1", "peer", "kv", "put", "three", "without a process")
	eventually(e.t, func() (bool, string) {
		got, err := e.run("podman", "exec", "quorate-n1-1", "peer", "kv", "get", "three")
		return got == "without a process", fmt.Sprintf("killed, n1 is not started again: %q, %v", got, err)
	})

	e.podman("rm", "--force", "quorate-n3-1")
	e.podman("exec", "quorate-n2-1", "peer", "kv", "put", "three", "without a container")
	e.compose("up", "--detach", "--no-build")
	ready("n3")
	e.compose("down")
	e.compose("up", "--detach", "--no-build")
	for _, node := range []string{"n1", "n2", "n3"} {
		ready(node)
		if got := e.podman("exec", "quorate-"+node+"-1", "peer", "kv", "get", "three"); got != "without a container" {
			e.t.Errorf("after `compose down` and `up` %s has %q", node, got)
		}
	}
	e.compose("down", "--volumes")
}

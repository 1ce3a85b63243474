package node_test

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
)

// childEnv makes the test binary run a node on that directory until it is killed. Only a real process can crash.
const childEnv = "QUORATE_NODE_TEST_CHILD"

func TestMain(m *testing.M) {
	if dir := os.Getenv(childEnv); dir != "" {
		child(dir)
		return
	}
	if cfg := os.Getenv(processEnv); cfg != "" {
		process(cfg)
		return
	}
	// memberlist's Shutdown does not wait for a probe in flight, which holds no socket and times out by itself. etcd's
	// peer connections close seconds after the member has stopped, and the leak check waits for them.
	testenv.Main(testenv.Parallel{M: m}, goleak.IgnoreAnyFunction("github.com/hashicorp/memberlist.(*Memberlist).probeNode"))
}

func child(dir string) {
	n, err := node.Start(context.Background(), node.Config{DataDir: dir, EtcdConfig: noFsync, TTL: 10 * time.Minute}) // longer than any timeout
	if err != nil {
		fmt.Println("error:", err)
		os.Exit(1)
	}
	h, err := n.Mutex("held").Lock(context.Background())
	if err != nil {
		fmt.Println("error:", err)
		os.Exit(1)
	}
	fmt.Println("holding", h.Fence())
	select {}
}

// startChild starts a process that holds the lock "held" on a node in dir, and
// returns a function that kills it.
func startChild(t *testing.T, dir string) (kill func()) {
	t.Helper()
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), childEnv+"="+dir)
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	dead := false
	kill = func() {
		if !dead {
			dead = true
			cmd.Process.Kill()
			cmd.Wait()
		}
	}
	t.Cleanup(kill)
	lines := bufio.NewScanner(out)
	if !lines.Scan() || !strings.HasPrefix(lines.Text(), "holding") {
		t.Fatalf("child printed %q", lines.Text())
	}
	return kill
}

func noFsync(c *embed.EtcdConfig) { c.UnsafeNoFsync = true }

func start(t *testing.T, cfg node.Config) *node.Node {
	t.Helper()
	if cfg.EtcdConfig == nil {
		cfg.EtcdConfig = noFsync
	}
	n, err := node.Start(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.Close() })
	return n
}

// testContext returns a context with the timeout d, but at least three minutes, to allow for a busy machine.
func testContext(t *testing.T, d time.Duration) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), max(3*d, 3*time.Minute))
	t.Cleanup(cancel)
	return ctx
}

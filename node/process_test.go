package node_test

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// processEnv makes the test binary run a cluster node. Tests in which a member dies need a child process, because a
// dead member leaks goroutines.
const processEnv = "QUORATE_NODE_TEST_PROCESS"

// processConfig is a serializable node.Config.
type processConfig struct {
	Name, Cluster, DataDir, Secret string
	Join                           []string
	BasePort                       int
	Advertise                      string
	Env                            []string
	Under                          []string // a command that runs the process
	Hold                           []string // locks that it holds once it has started
	ReadDeadline                   bool     // it calls Deadline on each lock
}

func process(text string) {
	var c processConfig
	if err := json.Unmarshal([]byte(text), &c); err != nil {
		fmt.Println("error:", err)
		os.Exit(1)
	}
	n, err := node.Start(context.Background(), node.Config{
		Name: c.Name, Cluster: c.Cluster, DataDir: c.DataDir, Secret: node.SecretFile(c.Secret), Join: c.Join, BasePort: c.BasePort, Advertise: c.Advertise,
		Timing: fastTiming, EtcdConfig: noFsync,
	})
	if err != nil {
		fmt.Println("error:", err)
		os.Exit(1)
	}
	for _, name := range c.Hold {
		h, err := n.Mutex(name, recipes.LockOptions{TTL: time.Minute}).Lock(context.Background())
		if err != nil {
			fmt.Println("error:", err)
			os.Exit(1)
		}
		if c.ReadDeadline {
			h.Deadline()
		}
	}
	fmt.Println("started")
	os.Stdin.Read(make([]byte, 1)) // the parent closes it, or is gone
	if err := n.Close(); err != nil {
		fmt.Println("error:", err)
		os.Exit(1)
	}
	fmt.Println("closed")
}

// startProcess runs the node in a child process. stop shuts it down gracefully, and returns the error of Close.
func startProcess(t *testing.T, c processConfig) (_ node.Remote, stop func() error) {
	t.Helper()
	text, err := json.Marshal(c)
	if err != nil {
		t.Fatal(err)
	}
	args := append(slices.Clone(c.Under), os.Args[0])
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Env = append(os.Environ(), processEnv+"="+string(text))
	cmd.Env = append(cmd.Env, c.Env...)
	cmd.Stderr = os.Stderr
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ended := false
	t.Cleanup(func() {
		if !ended {
			cmd.Process.Kill()
			cmd.Wait()
		}
	})
	lines := bufio.NewScanner(out)
	if !lines.Scan() || lines.Text() != "started" {
		t.Fatalf("%s printed %q", c.Name, lines.Text())
	}
	return node.Remote{Socket: filepath.Join(c.DataDir, "peer.sock")}, func() error {
		ended = true
		in.Close()
		lines.Scan()
		if err := cmd.Wait(); err != nil {
			return fmt.Errorf("%s: %w", lines.Text(), err)
		}
		return nil
	}
}

// twoNodesAndProcess starts two nodes in this process, and returns the configuration of a third for startProcess.
func twoNodesAndProcess(t *testing.T) (here []*node.Node, third processConfig) {
	t.Helper()
	cfgs := clusterConfigs(t, 3)
	third, secret := toProcessConfig(t, cfgs[2])
	for _, c := range cfgs[:2] {
		c.Secret = secret
		here = append(here, start(t, c))
	}
	return here, third
}

// toProcessConfig converts c for startProcess, with a new secret.
func toProcessConfig(t *testing.T, c node.Config) (processConfig, node.Secret) {
	t.Helper()
	file := filepath.Join(testenv.ShortDir(t), "secret")
	if err := os.WriteFile(file, []byte(node.NewSecret()), 0o600); err != nil {
		t.Fatal(err)
	}
	return processConfig{Name: c.Name, Cluster: c.Cluster, DataDir: c.DataDir, Secret: file, Join: c.Join, BasePort: c.BasePort}, node.SecretFile(file)
}

// awaitRemoteStatus waits until the status of a node in another process satisfies ok.
func awaitRemoteStatus(t *testing.T, what string, r node.Remote, ok func(node.Status) bool) {
	t.Helper()
	ctx := testContext(t, 30*time.Second)
	var last node.Status
	for {
		s, err := r.Status(ctx)
		switch {
		case err == nil && ok(s):
			return
		case err == nil:
			last = s
		}
		select {
		case <-ctx.Done():
			t.Fatalf("timed out waiting until %s: %v\n%+v", what, err, last)
		case <-time.After(5 * time.Millisecond):
		}
	}
}

// blockedBy returns a predicate: the node is blocked, its member is stopped, and it reports one of the codes with
// advice.
func blockedBy(codes ...string) func(node.Status) bool {
	return func(s node.Status) bool {
		if s.Phase != node.Blocked || s.Etcd.MemberID != "" || s.Quorum {
			return false
		}
		for _, p := range s.Problems {
			for _, c := range codes {
				if p.Code == c && p.Do != "" {
					return true
				}
			}
		}
		return false
	}
}

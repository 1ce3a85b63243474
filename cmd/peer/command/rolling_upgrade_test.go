package command_test

import (
	"bufio"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate/quorate/cmd/peer/command"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
)

func runOnSocket(t *testing.T, socket, line string) (code int, stderr string) {
	var errs strings.Builder
	app := command.App()
	app.Writer = io.Discard
	app.ErrWriter = &errs
	code = command.Run(t.Context(), app, append(strings.Fields("peer "+line), "--socket", socket))
	return code, errs.String()
}

func TestRollingUpgradeStopsAtDeadVoter(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := nodetest.Cluster(t, 3)
	mustRun := func(i int, line string) string {
		t.Helper()
		code, stderr := runOnSocket(t, c.Node(i).Socket(), line)
		if code != 0 {
			t.Fatalf("%s on n%d: exit code %d: %s", line, i+1, code, stderr)
		}
		return stderr
	}
	for i := range 3 {
		mustRun(i, "wait-ready --safe-to-stop")
		c.Restart(i)
		mustRun(i, "wait-ready --quorum")
	}
	mustRun(0, "wait-ready --safe-to-stop")
	c.Kill(2)
	if code, stderr := runOnSocket(t, c.Node(0).Socket(), "wait-ready --safe-to-stop --timeout 2s"); code != 3 && code != 4 {
		t.Errorf("with a dead voter: exit code %d: %s", code, stderr)
	}
	if stderr := mustRun(0, "wait-ready --quorum"); !strings.Contains(stderr, "warning: cannot reach n3") {
		t.Errorf("no warning: %q", stderr)
	}
	w := httptest.NewRecorder()
	c.Node(1).Handler(node.HandlerOptions{Hosts: []string{"example.com"}}).ServeHTTP(w, httptest.NewRequest("GET", "/readyz/safe-to-stop", nil))
	if w.Code != http.StatusServiceUnavailable {
		t.Errorf("the probe responds with %d: %s", w.Code, w.Body)
	}
}

// serveStatuses returns a socket that responds with the statuses in turn, and repeats the last.
func serveStatuses(t *testing.T, statuses ...node.Status) string {
	var requests atomic.Int64
	return serveSocket(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		s := statuses[min(int(requests.Add(1)), len(statuses))-1]
		s.Version = node.StatusVersion
		json.NewEncoder(w).Encode(s)
	}))
}

// peer kv watch continues across a restart of its node, be that the leader or not, and repeats no change.
func TestWatchOutlivesRestarts(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := nodetest.Cluster(t, 3)
	i := slices.IndexFunc([]int{0, 1, 2}, func(i int) bool { s := c.Node(i).Status(); return s.Leader == s.ID })
	i = max(i, 0) // during an election
	put := func(value string) {
		if _, err := c.Node(i).Etcd().Put(t.Context(), "k", value); err != nil {
			t.Fatal(err)
		}
	}
	put("old")
	output, w := io.Pipe()
	app := command.App()
	app.Writer, app.ErrWriter = w, w
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	var running sync.WaitGroup
	running.Go(func() {
		defer w.Close()
		command.Run(ctx, app, []string{"peer", "kv", "watch", "k", "--socket", c.Node(i).Socket()})
	})
	defer running.Wait()
	defer output.Close()
	defer cancel()
	lines := bufio.NewScanner(output)
	if !lines.Scan() || !strings.Contains(lines.Text(), "watching") {
		t.Fatalf("the first line is %q", lines.Text())
	}
	c.Restart(i)
	put("new")
	if !lines.Scan() || lines.Text() != "put    k new" {
		t.Errorf("after the restart it prints %q", lines.Text())
	}
}

func TestSafeToStopWarnsOfAssumption(t *testing.T) {
	t.Parallel()
	socket := serveStatuses(t, node.Status{Phase: node.Running, Quorum: true, Members: []node.MemberStatus{{Self: true, SafeToStop: true, Unchecked: "the links"}}})
	if code, stderr := runOnSocket(t, socket, "wait-ready --safe-to-stop"); code != 0 || !strings.Contains(stderr, "warning: not checked the links") {
		t.Errorf("exit code %d: %s", code, stderr)
	}
}

func TestSafeToStopNeedsFreshStatus(t *testing.T) {
	t.Parallel()
	safe := node.Status{Phase: node.Running, Quorum: true, Members: []node.MemberStatus{{Self: true, SafeToStop: true}}}
	for name, statuses := range map[string][]node.Status{
		"a voter has just stopped": {safe, {Phase: node.Running, Quorum: true, Members: []node.MemberStatus{{Self: true}}}},
		"starting":                 {{Phase: node.Starting, Members: safe.Members}},
		"an application's socket":  {{Phase: node.Running, Quorum: true}},
	} {
		if (node.Remote{Socket: serveStatuses(t, statuses...)}).SafeToStop(t.Context()) == nil {
			t.Errorf("%s: reported as safe", name)
		}
	}
}

func TestStatusCheck(t *testing.T) {
	t.Parallel()
	for want, s := range map[int]node.Status{
		0: {Phase: node.Running, Quorum: true},
		3: {Phase: node.Running, Quorum: true, Members: []node.MemberStatus{{Role: "voter", Gossip: "dead"}}},
		4: {Phase: node.Running},
	} {
		socket := serveStatuses(t, s)
		for line, want := range map[string]int{"status": 0, "status --check": want, "status --check -o json": want} {
			if code, stderr := runOnSocket(t, socket, line); code != want {
				t.Errorf("%s: exit code %d, want %d: %s", line, code, want, stderr)
			}
		}
	}
}

// The health commands of other tools serve as probes, so only status --check fails for an advisory.
func TestHealthCommandsIgnoreAdvisories(t *testing.T) {
	t.Parallel()
	for code, probe := range map[string]int{"work-undone": 0, "voter-alone": 0, "space-low": 3} {
		ps := []node.Problem{{Code: code}}
		for _, s := range []node.Status{{Problems: ps}, {Others: []node.MachineProblems{{Name: "n2", Problems: ps}}}} {
			s.Phase, s.Quorum = node.Running, true
			socket := serveStatuses(t, s)
			for line, want := range map[string]int{"status --check": 3, "endpoint health": probe, "operator autopilot health": probe} {
				if got, stderr := runOnSocket(t, socket, line); got != want {
					t.Errorf("%s with %s: exit code %d, want %d: %s", line, code, got, want, stderr)
				}
			}
		}
	}
}

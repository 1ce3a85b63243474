package command_test

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quorate/quorate/cmd/peer/command"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/space"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
	settings "github.com/quorate/quorate/recipes/setting"
)

type refusingKV struct {
	etcdserverpb.UnimplementedKVServer
	err error
}

func (r *refusingKV) Put(context.Context, *etcdserverpb.PutRequest) (*etcdserverpb.PutResponse, error) {
	return nil, r.err
}

// A refusal names its cause and the next step, even if the node has lost its quorum since.
func TestRefusalsNameTheirCause(t *testing.T) {
	t.Parallel()
	full := func(disk space.Disk, why string) error {
		return space.StatusError(problem.Refuse(disk, "space-low", space.DiskRefusal, why, "remove files; see: peer status"))
	}
	for want, err := range map[string]error{
		"do: try again after a pause":         rpctypes.ErrGRPCRequestTooManyRequests,
		"why: the cluster's database is full": rpctypes.ErrGRPCNoSpace,
		"do: free space on that disk":         status.Error(codes.ResourceExhausted, space.DiskRefusal),
		"why: a disk is nearly full: it is":   full(space.SoleVoterDisk, "it is the disk of the only voter"),
		"this node is nearly full: 5 MiB":     full(space.OwnDisk, "5 MiB are free"),
		"do: remove files":                    full(space.OwnDisk, "its inodes are nearly exhausted"),
	} {
		server := grpc.NewServer()
		defer server.Stop()
		etcdserverpb.RegisterKVServer(server, &refusingKV{err: err})
		socket := nodeWith(t, false, func(l net.Listener) { go server.Serve(l) })
		app, _, errs := acme()
		code := command.Run(t.Context(), app, strings.Fields("acme cluster kv put k v --timeout 1m --socket "+socket))
		if output := errs.String(); code != 1 || !strings.Contains(output, want) || !strings.Contains(output, socket) || strings.Contains(output, "quorum") {
			t.Errorf("code %d: %s; want %q", code, output, want)
		}
	}
}

type refusingLeases struct {
	etcdserverpb.UnimplementedLeaseServer
	err error
}

func (r *refusingLeases) LeaseGrant(context.Context, *etcdserverpb.LeaseGrantRequest) (*etcdserverpb.LeaseGrantResponse, error) {
	return nil, r.err
}

// Exit code 3 would tell a script that the queue is empty.
func TestReceiveFailsOnFullDisk(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	server := grpc.NewServer()
	defer server.Stop()
	etcdserverpb.RegisterLeaseServer(server, &refusingLeases{err: status.Error(codes.ResourceExhausted, space.DiskRefusal)})
	socket := nodeWith(t, true, func(l net.Listener) { go server.Serve(l) })
	app, _, errs := acme()
	code := command.Run(t.Context(), app, strings.Fields("acme cluster queue receive q --timeout 3s --socket "+socket+" -- cat"))
	if code != 1 || !strings.Contains(errs.String(), "do: free space on that disk") {
		t.Errorf("code %d: %s", code, errs)
	}
}

// After a power cut, one machine of three is back. Scripts must get the exit code for "no quorum" there too.
func TestRestartWithoutMajority(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	machines := nodetest.Cluster(t, 3)
	machines.Kill(0, 1, 2)
	n := machines.Restart(0)
	testenv.Eventually(t, time.Minute, "the member has started", func() bool { return n.Status().Etcd.MemberID != "" })
	for _, args := range []string{"kv get k", "kv put k v", "kv del k", "kv ls", "files ls", "queue enqueue q 1"} {
		o, ok := runWithTimeouts(t, "acme cluster "+args+" --timeout LIMIT --socket "+n.Socket(), func(o outcome) bool {
			return strings.Contains(o.errs, "majority") || o.code == 4
		})
		if !ok || o.code != 4 {
			t.Errorf("%s exited with %d, want 4: %s", args, o.code, o.errs)
		}
	}
}

// A proxy node holds a request until some member responds, so the recipe's timeout expires first.
func TestProxyNodeWithoutQuorum(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	machines := nodetest.Cluster(t, 3)
	n := machines.Node(machines.Add(node.Config{Client: true, CloseTimeout: time.Second}))
	if _, err := n.Etcd().Get(t.Context(), "k"); err != nil {
		t.Fatal(err)
	}
	machines.Kill(0, 1, 2)
	testenv.Eventually(t, time.Minute, "the node reports no quorum", func() bool { return !n.Status().Quorum })
	for _, args := range []string{"files ls", "queue enqueue q 1"} {
		app, _, errs := acme()
		code := command.Run(t.Context(), app, strings.Fields("acme cluster "+args+" --socket "+n.Socket()))
		if code != 4 || !strings.Contains(errs.String(), "no quorum") {
			t.Errorf("%s exited with %d, want 4: %s", args, code, errs)
		}
	}
}

func TestSettingWithoutMajority(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	machines := nodetest.Cluster(t, 3)
	n, dir := machines.Node(0), t.TempDir()
	if _, err := settings.New(n, "limits", 0).Set(t.Context(), 4711); err != nil {
		t.Fatal(err)
	}
	machines.Kill(1, 2)
	run := func(ctx context.Context, args ...string) (int, string) {
		app, out, errs := acme()
		code := command.Run(ctx, app, append([]string{"acme", "cluster", "--socket", n.Socket(), "setting"}, args...))
		return code, out.String() + errs.String()
	}
	await := func(what string, holds func() bool) {
		t.Helper()
		testenv.Eventually(t, time.Minute, what, holds)
	}
	await("no quorum", func() bool { return !n.Status().Quorum })
	if code, output := run(t.Context(), "show", "limits", "--timeout", "10s"); code != 4 || !strings.Contains(output, "add --stale") {
		t.Errorf("show: %d %s", code, output)
	}
	if code, output := run(t.Context(), "show", "limits", "--stale", "--timeout", "1m"); code != 0 || !strings.Contains(output, "version 1 (stale): 4711") {
		t.Errorf("show --stale: %d %s", code, output)
	}

	ctx, cancel := context.WithCancel(t.Context())
	kept := filepath.Join(dir, "kept")
	fresh := filepath.Join(dir, "fresh")
	marks := filepath.Join(dir, "marks")
	os.WriteFile(kept, []byte("newer"), 0o600)
	ended := make(chan struct{})
	for _, args := range [][]string{{kept}, {fresh, "--", "sh", "-c", `echo "[$PEER_SETTING_STALE]" >>"$0"`, marks}} {
		go func() { run(ctx, append([]string{"watch", "limits", "--file"}, args...)...); ended <- struct{}{} }()
	}
	defer func() { cancel(); <-ended; <-ended }()
	has := func(file, want string) func() bool {
		return func() bool { b, _ := os.ReadFile(file); return string(b) == want }
	}
	await("CMD runs, marked", has(marks, "[true]\n"))
	if !has(fresh, "4711\n")() || !has(kept, "newer")() {
		t.Error("only the missing file may get the stale value")
	}
	machines.Restart(1)
	await("CMD runs again", has(marks, "[true]\n[]\n"))
	await("the file that was kept is replaced", has(kept, "4711\n"))
}

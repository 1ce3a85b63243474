package command_test

import (
	"net"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/quorate/quorate/cmd/peer/command"
	"github.com/quorate/quorate/internal/testenv"
)

// timingOutNode returns the control socket of a node whose etcd times out every call, as it does without quorum.
func timingOutNode(t *testing.T, quorum bool) string {
	return nodeWith(t, quorum, func(etcd net.Listener) {
		g := grpc.NewServer(grpc.UnknownServiceHandler(func(any, grpc.ServerStream) error { return rpctypes.ErrGRPCTimeout }))
		go g.Serve(etcd)
		t.Cleanup(g.Stop)
	})
}

// The node times out before the default --timeout expires. The exit code must still mean "no quorum".
func TestNodeTimesOutFirst(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		args   string
		quorum bool
		code   int
		err    string
	}{
		{"kv get k", false, 4, "gw-b is down"},
		{"kv put k v", false, 4, "gw-b is down"},
		{"kv put k v", true, 1, "request timed out"},
	} {
		app, _, errs := acme()
		args := append([]string{"acme", "--socket", timingOutNode(t, tt.quorum), "cluster"}, strings.Fields(tt.args)...)
		if code := command.Run(t.Context(), app, args); code != tt.code || !strings.Contains(errs.String(), tt.err) {
			t.Errorf("%s exited with %d, want %d and %q; stderr: %s", tt.args, code, tt.code, tt.err, errs)
		}
	}
}

// Without quorum, --try must not hang, and a waiting command must report why it waits.
func TestLockWithoutQuorum(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	t.Run("try", func(t *testing.T) {
		t.Parallel()
		app, _, errs := acme()
		start := time.Now()
		code := command.Run(t.Context(), app, []string{"acme", "--socket", unresponsiveNode(t, false), "cluster", "lock", "x", "--try", "--", "true"})
		if code != 4 || time.Since(start) > time.Minute {
			t.Errorf("exited with %d after %v; stderr: %s", code, time.Since(start), errs)
		}
	})
	t.Run("wait", func(t *testing.T) {
		t.Parallel()
		app, _, errs := acme()
		command.Run(t.Context(), app, []string{"acme", "--socket", unresponsiveNode(t, false), "cluster", "lock", "x", "--timeout", "6s", "--", "true"})
		if want := "waiting: no quorum: no raft leader is known: gw-b is down"; !strings.Contains(errs.String(), want) {
			t.Errorf("stderr is %s, want %q", errs, want)
		}
	})
}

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

// timingOutNode is a node whose etcd ends each call by itself, as it does after some seconds without the
// others. It returns the path of its control socket.
func timingOutNode(t *testing.T, quorum bool) string {
	return nodeWith(t, quorum, func(etcd net.Listener) {
		g := grpc.NewServer(grpc.UnknownServiceHandler(func(any, grpc.ServerStream) error { return rpctypes.ErrGRPCTimeout }))
		go g.Serve(etcd)
		t.Cleanup(g.Stop)
	})
}

// A node gives up before the default --timeout ends. That is no quorum too, with its exit code.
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
			t.Errorf("%s ended with %d, want %d and %q; stderr: %s", tt.args, code, tt.code, tt.err, errs)
		}
	}
}

// A script that only tries must not hang while machines are down, and a person who waits learns why.
func TestLockWithoutQuorum(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	t.Run("try", func(t *testing.T) {
		t.Parallel()
		app, _, errs := acme()
		begun := time.Now()
		code := command.Run(t.Context(), app, []string{"acme", "--socket", unresponsiveNode(t, false), "cluster", "lock", "x", "--try", "--", "true"})
		if code != 4 || time.Since(begun) > time.Minute {
			t.Errorf("ended with %d after %v; stderr: %s", code, time.Since(begun), errs)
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

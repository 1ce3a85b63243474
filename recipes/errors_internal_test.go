//go:build full

package recipes

import (
	"fmt"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quorate/quorate/recipes/internal/session"
)

// An oversized request must not be mistaken for a lack of space, which callers wait out.
func TestNoSpace(t *testing.T) {
	for _, tc := range []struct {
		err  error
		want bool
	}{
		{nil, false},
		{rpctypes.ErrNoSpace, true},
		{rpctypes.ErrGRPCNoSpace, true},
		{status.Error(codes.ResourceExhausted, "writes are refused because the disk is nearly full"), true},
		{status.Error(codes.ResourceExhausted, "grpc: received message larger than max (3145790 vs. 2097152)"), false},
		{status.Error(codes.ResourceExhausted, "trying to send message larger than max (3145790 vs. 2097152)"), false},
		{rpctypes.ErrTooManyRequests, false},
		{rpctypes.ErrRequestTooLarge, false},
		{rpctypes.ErrNoLeader, false},
	} {
		if tc.err != nil {
			tc.err = fmt.Errorf("put: %w", tc.err)
		}
		if got := session.IsNoSpace(tc.err); got != tc.want {
			t.Errorf("%v: %v", tc.err, got)
		}
	}
}

// Commands in errors are quoted for the shell.
func TestCommandsInErrors(t *testing.T) {
	for kind, want := range map[*session.Kind]string{
		session.Lock:      "peer lock show 'a $b'",
		session.Election:  "peer election show 'a $b'",
		session.Semaphore: "peer semaphore show 'a $b'",
		session.Queue:     "peer queue show 'a $b'",
	} {
		err := (&Client{}).waitError(t.Context(), request{kind: kind, name: "a $b"}, "", true, true)
		if !strings.HasSuffix(err.Error(), want) {
			t.Errorf("%v, want %s", err, want)
		}
	}
}

package command

import (
	"errors"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Only a broken connection gets the warning that a write may still have taken effect.
func TestFailureReason(t *testing.T) {
	for err, warns := range map[error]bool{
		status.Error(codes.Unavailable, "error reading from server: use of closed network connection"): true,
		rpctypes.ErrTooManyOps:     false,
		errors.New("no such item"): false,
	} {
		why := failureReason(err)
		if !strings.HasSuffix(why, err.Error()) || strings.Contains(why, "may still have taken effect") != warns {
			t.Errorf("%v is explained as %q", err, why)
		}
	}
}

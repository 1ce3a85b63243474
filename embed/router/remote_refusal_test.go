package router

import (
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

func TestOneBurstIsNoOverload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r refusals
		for i, step := range []struct {
			after time.Duration
			busy  bool
		}{{0, false}, {time.Second, false}, {time.Second, true}, {9 * time.Second, true}, {time.Minute, false}} {
			time.Sleep(step.after)
			r.record(rpctypes.ErrGRPCRequestTooManyRequests)
			if isRecent(&r.busy) != step.busy {
				t.Errorf("refusal %d: busy is not %t", i+1, step.busy)
			}
		}
	})
}

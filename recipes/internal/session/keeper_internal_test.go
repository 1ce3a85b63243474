package session

import (
	"testing"
	"testing/synctest"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

// A caller does not get a permission error from before its permission was granted.
func TestStaleDenialIsIgnored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := newKeeper(nil, LeaseConfig{})
		k.publish(nil, rpctypes.ErrPermissionDenied)
		refused := make(chan error, 1)
		go func() {
			_, err := k.Session(t.Context())
			refused <- err
		}()
		for sent := range 2 { // the first may have been in flight
			for range 3 { // the state of the session changes
				synctest.Wait()
				k.notify()
			}
			synctest.Wait()
			if len(refused) > 0 {
				t.Fatalf("denied after %d new quorum checks: %v", sent, <-refused)
			}
			k.publish(nil, rpctypes.ErrPermissionDenied)
		}
		if err := <-refused; !IsDenied(err) {
			t.Errorf("after two denied quorum checks: %v, want a permission error", err)
		}
	})
}

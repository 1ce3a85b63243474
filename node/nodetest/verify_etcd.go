package nodetest

import (
	"context"
	"testing"
	"time"

	"github.com/quorate/quorate/embed"
)

// VerifyEtcd fails the test unless the etcd, raft and bbolt that your go.mod selects behave as Quorate's safety
// requires. Any dependency can raise those versions, so call it from one test of your module:
//
//	func TestEtcd(t *testing.T) { nodetest.VerifyEtcd(t) }
//
// It runs three members on loopback for about ten seconds, and for a minute at most. It checks lease expiry, proposals
// with an old term, the log texts that Quorate reacts to or redacts, and the meaning of etcd's errors. It also fails for
// another minor version of etcd, which [node.Start] refuses.
func VerifyEtcd(t testing.TB) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := embed.CheckEtcdVersion(); err != nil {
		t.Error(err)
	}
	if err := embed.VerifyEtcd(ctx, t.TempDir()); err != nil {
		t.Errorf("the linked etcd is not safe for Quorate: %v", err)
	}
}

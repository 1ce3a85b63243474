package tenant

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/quorate/quorate/internal/space"
)

// A port admits the certificates that carry the current count of revocations, so no count may be used twice. But a
// restore or a take-over can lose revocations. The first revocation after one therefore skips counts. Their number is
// random, because the same snapshot may be restored again.
const (
	minSkippedCounts    = 100
	skippedCountsSpread = 1000
	skipWriters         = 25 // the count is a version, as 1.5 reads it, so each step takes a write

	// skipping is the key's value while its version may be a count that was used before.
	skipping = "skipping"

	// minRestoredRevision is below every revision after a restore or a take-over; see memberdir.NextRevision.
	minRestoredRevision = 1 << 40
)

// Revocations returns the count that the application's valid certificates carry. Each revocation raises it. If local is
// set, the read is serializable and needs no majority.
func (p Part) Revocations(ctx context.Context, local bool) (int64, error) {
	resp, err := p.kv.Range(ctx, &pb.RangeRequest{Key: p.metaKey("certs"), Serializable: local})
	if err != nil || len(resp.Kvs) == 0 {
		return 0, err
	}
	if string(resp.Kvs[0].Value) == skipping {
		return 0, fmt.Errorf("the last revocation has not finished, so no certificate is valid; repeat peer app revoke %s", p.name)
	}
	return resp.Kvs[0].Version, nil
}

// CountsRevocations reports whether the version of that key is an application's count of certificate revocations.
func CountsRevocations(key string) bool {
	rest, ok := strings.CutPrefix(key, metaRoot)
	_, rest, _ = strings.Cut(rest, "/")
	return ok && rest == "certs"
}

// RevokeCertificates raises the count of certificate revocations.
func (p Part) RevokeCertificates(ctx context.Context) error {
	ctx = space.Reserve(ctx) // also when that application has filled the store
	key := p.metaKey("certs")
	resp, err := p.kv.Range(ctx, &pb.RangeRequest{Key: key})
	if err != nil {
		return err
	}
	cluster := fmt.Appendf(nil, "%x", resp.Header.GetClusterId()) // each restore and take-over changes it
	isFirst := len(resp.Kvs) == 0 || !bytes.Equal(resp.Kvs[0].Value, cluster)
	if isFirst && resp.Header.GetRevision() >= minRestoredRevision {
		if err := p.skipCounts(ctx, key, cluster); err != nil {
			return err
		}
	}
	_, err = p.kv.Put(ctx, &pb.PutRequest{Key: key, Value: cluster})
	return err
}

// skipCounts raises the version of key. Once the key has the value done, its writes have no effect, so that a delayed
// one cannot reopen a revocation that has finished.
func (p Part) skipCounts(ctx context.Context, key, done []byte) error {
	skip := &pb.TxnRequest{
		Compare: []*pb.Compare{{Key: key, Target: pb.Compare_VALUE, Result: pb.Compare_EQUAL, TargetUnion: &pb.Compare_Value{Value: done}}},
		Failure: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key, Value: []byte(skipping)}}}},
	}
	count := minSkippedCounts + rand.IntN(skippedCountsSpread)
	errs := make([]error, skipWriters)
	var writers sync.WaitGroup
	for w := range skipWriters {
		writers.Go(func() {
			for i := w; i < count && errs[w] == nil; i += skipWriters {
				_, errs[w] = p.kv.Txn(ctx, proto.CloneOf(skip))
			}
		})
	}
	writers.Wait()
	return cmp.Or(errs...)
}

package tenant

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quorate/quorate/internal/pki"
	"github.com/quorate/quorate/internal/space"
)

// A restore, a reset or a rolled-back disk can lose revocations, and a later one must not revive their certificates. So
// each revocation has a random ID, which later certificates carry. Those from 1.5 or from the user's CA carry only the
// count, so each revocation also skips a random number of counts. The count is a version, as 1.5 reads it: each step
// takes a write, and a slow member admits only 16 writes in a raft round.
const (
	minSkippedCounts    = 16
	skippedCountsSpread = 96

	// skipping is the key's value while its version may be a count that was used before.
	skipping = "skipping"
)

// NewRevocation returns the ID of a new revocation, and by how much it raises the count.
func NewRevocation() (id string, steps int64) {
	return fmt.Sprintf("%016x", rand.Uint64()), minSkippedCounts + rand.Int64N(skippedCountsSpread) + 1
}

// Generation returns the generation of the application's valid certificates. If local is set, the read is serializable
// and needs no majority.
func (p Part) Generation(ctx context.Context, local bool) (pki.Generation, error) {
	resp, err := p.kv.Range(ctx, &pb.RangeRequest{Key: p.metaKey("certs"), Serializable: local})
	if err != nil || len(resp.Kvs) == 0 {
		return pki.Generation{}, err
	}
	id := string(resp.Kvs[0].Value)
	return pki.Generation{Count: resp.Kvs[0].Version, ID: id, Unfinished: id == skipping}, nil
}

// RevocationsKey returns the key that has the named application's generation.
func RevocationsKey(name string) string { return string(Part{name: name}.metaKey("certs")) }

// AppOfKey returns the application that stores key, or about which a node stores it.
func AppOfKey(key string) (name string, ok bool) {
	for _, root := range []string{keysRoot, metaRoot} {
		if rest, ok := strings.CutPrefix(key, root); ok {
			name, _, ok = strings.Cut(rest, "/")
			return name, ok
		}
	}
	return "", false
}

// CountsRevocations reports whether the version of that key is an application's count of certificate revocations.
func CountsRevocations(key string) bool {
	rest, ok := strings.CutPrefix(key, metaRoot)
	_, rest, _ = strings.Cut(rest, "/")
	return ok && rest == "certs"
}

// RevokeCertificates begins a new generation of certificates. If it fails, it may leave that generation unfinished.
func (p Part) RevokeCertificates(ctx context.Context) error {
	ctx = space.Reserve(ctx) // also when that application has filled the store
	put := func(value string) error {
		_, err := p.kv.Put(ctx, &pb.PutRequest{Key: p.metaKey("certs"), Value: []byte(value)})
		return err
	}
	id, steps := NewRevocation()
	results := make(chan error, steps)
	for range steps - 1 {
		go func() { results <- put(skipping) }() // all at once, so that they share raft rounds
	}
	var err error
	for range steps - 1 {
		err = cmp.Or(err, <-results)
	}
	if err != nil {
		return err
	}
	return put(id)
}

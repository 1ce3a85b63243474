package raftport

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
)

// FilterHashRequests allows peers' hash requests only for revisions at which equal data are sure to have equal hashes.
// The leader compares the hashes each minute. If they differ, the cluster rejects all writes until an operator acts.
//
// etcd's hash leaves out what a compaction drops, using the set of revisions that the compaction keeps. etcd treats an
// empty set as no compaction, and then hashes all revisions that are still stored. Consider a compaction at the
// revision that deleted the last key. A member that has compacted has the tombstone in the set. A member that is about
// to compact has an empty set. Their hashes differ, so a revision without keys is not compared.
func FilterHashRequests(h http.Handler, kv func() mvcc.WatchableKV) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if req.URL.Path != etcdserver.PeerHashKVPath {
			h.ServeHTTP(w, req)
			return
		}
		body, err := io.ReadAll(http.MaxBytesReader(w, req.Body, 1<<10))
		var in pb.HashKVRequest
		if err == nil {
			err = json.Unmarshal(body, &in)
		}
		if err == nil {
			err = checkHasKeys(req.Context(), kv(), in.Revision)
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest) // the caller recognises etcd's errors, and skips this member
			return
		}
		req.Body = io.NopCloser(bytes.NewReader(body))
		h.ServeHTTP(w, req)
	})
}

var errNoKeys = errors.New("there is no key at this revision, so its hashes are not compared")

func checkHasKeys(ctx context.Context, kv mvcc.ReadView, rev int64) error {
	r, err := kv.Range(ctx, []byte{0}, []byte{}, mvcc.RangeOptions{Rev: rev, Limit: 1})
	if err == nil && len(r.KVs) == 0 {
		err = errNoKeys
	}
	return err
}

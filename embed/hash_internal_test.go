package embed

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver"

	"github.com/quorate/quorate/embed/internal/raftport"
)

// The hash check raises no alarm for members with equal data, even if only one has applied a compaction yet.
func TestHashesOfEqualData(t *testing.T) {
	dirs := []string{t.TempDir(), t.TempDir()}
	synctest.Test(t, func(t *testing.T) {
		var ms [2]*Member
		for i := range ms {
			m, err := StartVirtual(t.Context(), Config{Name: "v", Dir: dirs[i]})
			if err != nil {
				t.Fatal(err)
			}
			defer m.Stop(t.Context())
			<-m.Ready()
			ms[i] = m
		}
		random := rand.New(rand.NewPCG(1, 1))
		compared := 0
		refused := 0
		for round := range 300 {
			var rev int64
			for n := 1 + random.IntN(5); n > 0; n-- {
				key, put := fmt.Sprint("k", random.IntN(2)), random.IntN(5) < 2
				for _, m := range ms {
					if put {
						r, err := m.client.Put(t.Context(), key, fmt.Sprint(round, n))
						if err != nil {
							t.Fatal(err)
						}
						rev = r.Header.Revision
					} else if r, err := m.client.Delete(t.Context(), key); err != nil {
						t.Fatal(err)
					} else {
						rev = r.Header.Revision
					}
				}
			}
			for i, ahead := range []*Member{ms[round%2], ms[1-round%2]} {
				if _, err := ahead.client.Compact(t.Context(), rev, clientv3.WithCompactPhysical()); err != nil {
					break // nothing was written since the last round
				}
				if i == 1 {
					break
				}
				behind := ms[1-round%2]
				leader, _, err := ahead.srv.KV().HashStorage().HashByRev(rev)
				if err != nil {
					t.Fatal(err)
				}
				r := queryHash(t, behind, rev)
				if r == nil {
					refused++
				} else if r.CompactRevision == leader.CompactRevision {
					compared++
					if r.Hash != leader.Hash {
						t.Fatalf("round %d, revision %d: the lagging member reports %x, the other one has %x", round, rev, r.Hash, leader.Hash)
					}
				}
				own, _, err := behind.srv.KV().HashStorage().HashByRev(0) // as in the initial corruption check
				if err != nil {
					t.Fatal(err)
				}
				if r := queryHash(t, ahead, rev); r != nil && r.CompactRevision == own.CompactRevision && r.Hash != own.Hash {
					t.Fatalf("round %d, revision %d: the lagging member has %x, the other one reports %x", round, rev, own.Hash, r.Hash)
				}
			}
		}
		if compared < 50 || refused < 20 {
			t.Errorf("too little coverage: %d compared and %d refused", compared, refused)
		}
	})
}

// queryHash requests a hash as a peer does. It returns nil if there is nothing to compare.
func queryHash(t *testing.T, m *Member, rev int64) *pb.HashKVResponse {
	t.Helper()
	w := httptest.NewRecorder()
	req := httptest.NewRequest(http.MethodGet, etcdserver.PeerHashKVPath, strings.NewReader(fmt.Sprintf(`{"revision":%d}`, rev)))
	raftport.FilterHashRequests(m.srv.HashKVHandler(), m.srv.KV).ServeHTTP(w, req)
	if w.Code == http.StatusBadRequest {
		return nil
	}
	var r pb.HashKVResponse
	if err := json.Unmarshal(w.Body.Bytes(), &r); err != nil || w.Code != http.StatusOK {
		t.Fatalf("%d %s: %v", w.Code, w.Body, err)
	}
	return &r
}

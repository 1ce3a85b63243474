package embed

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
)

// withPages returns a member whose keys fill several pages of its file.
func withPages(t *testing.T) *Member {
	m, err := StartVirtual(t.Context(), Config{Name: "a", Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { m.Stop(context.Background()) })
	<-m.Ready()
	for i := range 40 {
		if _, err := m.client.Put(t.Context(), fmt.Sprint("key-", i), strings.Repeat("v", os.Getpagesize()/8)); err != nil {
			t.Fatal(err)
		}
	}
	m.srv.KV().Commit()
	return m
}

// A damaged page that a read meets ends the member. The caller gets an error, and the process goes on.
func TestReadMeetsDamagedPage(t *testing.T) {
	for name, offset := range map[string]int{"its type": 8, "where its first key is": 16 + 7, "the length of its first value": 16 + 12} {
		t.Run(name, func(t *testing.T) {
			m := withPages(t)
			db, _ := os.ReadFile(m.cfg.dir().DB())
			f, err := os.OpenFile(m.cfg.dir().DB(), os.O_WRONLY, 0)
			if err != nil {
				t.Fatal(err)
			}
			defer f.Close()
			for at, size := 0, os.Getpagesize(); at < len(db); at += size {
				if bytes.Contains(db[at:at+size], []byte("key-20")) {
					f.WriteAt([]byte{db[at+offset] ^ 4}, int64(at+offset))
				}
			}
			if _, err := m.client.Get(t.Context(), "key-", clientv3.WithPrefix()); !errors.Is(err, ErrDamaged) {
				t.Fatalf("the read: %v", err)
			}
			<-m.Done()
			if err := m.Err(); !errors.Is(err, ErrDamaged) || errors.Is(err, ErrRestartProcess) {
				t.Errorf("the member cannot heal after %v", err)
			}
		})
	}
}

// An agreement at a revision before a member's copy does not make it a witness.
func TestCopyIsNoWitness(t *testing.T) {
	m := withPages(t)
	now := m.Revision()
	for _, revision := range []int64{now - 1, now} {
		c, err := m.Check(t.Context(), revision)
		m.Agreed()
		if err != nil || c.Copied != now || m.cfg.dir().Witness() != (revision == now) {
			t.Errorf("at revision %d of %d: %+v, %v", revision, now, c, err)
		}
	}
}

func TestCopyMustFit(t *testing.T) {
	t.Parallel()
	m := withPages(t)
	// A member that applies an entry needs no copy. So the last put and etcd's own first entries must be applied before.
	for m.srv.ClusterVersion() == nil || m.srv.AppliedIndex() < m.srv.CommittedIndex() {
		time.Sleep(time.Millisecond)
	}
	for _, size := range []int64{1 << 60, 1 << 10} {
		q, began := httptest.NewRequest("POST", rafthttp.RaftSnapshotPrefix, nil), false
		q.Header.Set(copySizeHeader, fmt.Sprint(size))
		m.beforeCopies(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { began = true })).ServeHTTP(httptest.NewRecorder(), q)
		if fits := size < 1<<20; began != fits || (m.NeedsRoom() == 0) != fits {
			t.Errorf("%d bytes: began %t, needs %d", size, began, m.NeedsRoom())
		}
	}
}

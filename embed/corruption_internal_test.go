package embed

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"

	"github.com/quorate/quorate/embed/memberdir"
)

// startWithPages returns a member whose keys fill several pages of its file.
func startWithPages(t *testing.T) *Member {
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

// pageFields are offsets in a page of the database.
var pageFields = map[string]int{"its type": 8, "where its first key is": 16 + 7, "the length of its first value": 16 + 12}

// corruptPage flips a bit at that offset, in the page that has key-20.
func corruptPage(t *testing.T, m *Member, offset int) {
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
}

// No snapshot is saved of a corrupt database, and the process survives.
func TestSnapshotHitsCorruptPage(t *testing.T) {
	for name, offset := range pageFields {
		m := startWithPages(t)
		corruptPage(t, m, offset)
		if _, err := m.SaveSnapshotNow(t.Context(), t.TempDir()+"/s.db"); !errors.Is(err, ErrDamaged) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// A streamed snapshot carries its database's corruption under a valid checksum.
func TestSnapshotOfCorruptDatabase(t *testing.T) {
	var sent bytes.Buffer
	if err := startWithPages(t).SendSnapshot(t.Context(), &sent); err != nil {
		t.Fatal(err)
	}
	intact := sent.Bytes()[:sent.Len()-sha256.Size]
	overlong := bytes.Clone(intact)
	for page := range slices.Chunk(overlong, os.Getpagesize()) {
		if bytes.Contains(page, []byte("key-20")) {
			page[13] ^= 4 // the overflow count, which a plain read ignores
		}
	}
	for name, db := range map[string][]byte{
		"nothing":    intact,
		"a page":     overlong,
		"a record":   bytes.ReplaceAll(intact, []byte("\x0a\x06key-20"), []byte("\x0e\x06key-20")),
		"a revision": bytes.ReplaceAll(intact, []byte("\x00\x16_\x00"), []byte("\x00\x16^\x00")),
	} {
		path := t.TempDir() + "/s.db"
		sum := sha256.Sum256(db)
		if err := os.WriteFile(path, slices.Concat(db, sum[:]), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := memberdir.CheckSnapshot(path); errors.Is(err, ErrSnapshot) == (name == "nothing") {
			t.Errorf("%s is corrupt: %v", name, err)
		}
	}
}

// Maintenance, such as a commit, survives a corrupt page as a client's read does.
func TestMaintenanceHitsCorruptPage(t *testing.T) {
	m := startWithPages(t)
	corruptPage(t, m, pageFields["its type"])
	err := m.runAttached(func() error { _, err := m.srv.Backend().Hash(nil); return err })
	if !errors.Is(err, ErrDamaged) {
		t.Error(err)
	}
}

// A read that hits a corrupt page kills the member. The caller gets an error, and the process survives.
func TestReadHitsCorruptPage(t *testing.T) {
	for name, offset := range pageFields {
		t.Run(name, func(t *testing.T) {
			m := startWithPages(t)
			corruptPage(t, m, offset)
			if _, err := m.client.Get(t.Context(), "key-", clientv3.WithPrefix()); !errors.Is(err, ErrDamaged) {
				t.Fatalf("the read: %v", err)
			}
			<-m.Done()
			if err := m.Err(); !errors.Is(err, ErrDamaged) || errors.Is(err, ErrRestartProcess) {
				t.Errorf("the member cannot recover from %v", err)
			}
		})
	}
}

// Agreement at a revision before a member's raft snapshot does not make it a witness.
func TestRaftSnapshotClearsWitness(t *testing.T) {
	m := startWithPages(t)
	now := m.Revision()
	for _, revision := range []int64{now - 1, now} {
		c, err := m.Check(t.Context(), revision)
		m.Agreed()
		if err != nil || c.Copied != now || m.cfg.dir().Witness() != (revision == now) {
			t.Errorf("at revision %d of %d: %+v, %v", revision, now, c, err)
		}
	}
}

func TestRaftSnapshotMustFit(t *testing.T) {
	t.Parallel()
	m := startWithPages(t)
	// A member that is applying entries needs no raft snapshot, so wait for the last put and etcd's initial entries.
	for m.srv.ClusterVersion() == nil || m.srv.AppliedIndex() < m.srv.CommittedIndex() {
		time.Sleep(time.Millisecond)
	}
	for _, size := range []int64{1 << 60, 1 << 10} {
		q, began := httptest.NewRequest("POST", rafthttp.RaftSnapshotPrefix, nil), false
		q.Header.Set(snapshotSizeHeader, fmt.Sprint(size))
		m.snapshotHandler(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { began = true })).ServeHTTP(httptest.NewRecorder(), q)
		if fits := size < 1<<20; began != fits || (m.SpaceNeeded() == 0) != fits {
			t.Errorf("%d bytes: began %t, needs %d", size, began, m.SpaceNeeded())
		}
	}
}

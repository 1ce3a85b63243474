package embed_test

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/embed/memberdir"
	"github.com/quorate/quorate/internal/testenv"
)

// checkProgressDuring fails the test if reads and writes stall while a defragmentation waits for a snapshot.
func checkProgressDuring(t *testing.T, m *embed.Member, defragDone <-chan error) {
	t.Helper()
	answered := make(chan error, 1)
	go func() {
		_, put := m.Client().Put(t.Context(), "k", "v")
		_, get := m.Client().Get(t.Context(), "k")
		answered <- errors.Join(put, get)
	}()
	select {
	case err := <-answered:
		if err != nil {
			t.Error(err)
		}
	case err := <-defragDone:
		t.Error("defragmented during a snapshot:", err)
	case <-time.After(20 * time.Second):
		t.Error("reads and writes stall while a snapshot is read")
	}
}

// startDefrag requests a defragmentation, and returns once the member has the request.
func startDefrag(ctx context.Context, m *embed.Member) <-chan error {
	done := make(chan error, 1)
	go func() { _, err := m.Client().Defragment(ctx, ""); done <- err }()
	time.Sleep(200 * time.Millisecond)
	return done
}

// etcd cannot close a file that is being read, and takes all its locks before it tries. So a defragmentation first
// waits for snapshot readers, while other calls continue. A stalled reader is disconnected.
func TestDefragDuringClientSnapshot(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	cfg := fastConfig(t)
	cfg.Socket = filepath.Join(testenv.ShortDir(t), "s")
	m := startReady(t, cfg)
	if _, err := m.Client().Put(t.Context(), "k", strings.Repeat("x", 1<<20)); err != nil {
		t.Fatal(err)
	}
	for who, c := range map[string]*clientv3.Client{"in process": m.Client(), "on the socket": dial(t, cfg.Socket)} {
		r, err := c.Snapshot(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if _, err := r.Read(make([]byte, 100)); err != nil { // the reader then stalls
			t.Fatal(err)
		}
		soon, cancel := context.WithTimeout(t.Context(), 8*time.Second)
		if _, err := c.Defragment(soon, c.Endpoints()[0]); err == nil || !strings.Contains(err.Error(), "while a snapshot is being saved") {
			t.Errorf("%s: Defragment with a short deadline returned %v", who, err)
		}
		cancel()
		defragDone := startDefrag(t.Context(), m)
		checkProgressDuring(t, m, defragDone)
		select {
		case err := <-defragDone:
			if err != nil {
				t.Errorf("%s: %v", who, err)
			}
		case <-time.After(testTimeout):
			t.Fatalf("%s: a stalled reader blocks defragmentation indefinitely", who)
		}
		if _, err := io.Copy(io.Discard, r); err == nil || !strings.Contains(err.Error(), "its reader stalled") {
			t.Errorf("%s: the disconnected reader got %v", who, err)
		}
		r.Close()
	}
}

// A raft snapshot may take minutes. The cluster keeps working meanwhile, even if the sender is due to defragment.
func TestDefragDuringRaftSnapshot(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	var slow *slowProxy
	var late embed.Config
	ms := startCluster(t, 3, func(c *embed.Config) {
		c.EtcdConfig = func(e *embed.EtcdConfig) { e.SnapshotCount, e.SnapshotCatchUpEntries = 10, 5 }
		if c.Name == "m2" {
			slow = newSlowProxy(t, strings.TrimPrefix(c.PeerURL, "http://"))
			c.ListenURL = "http://" + slow.to
			late = *c
		}
	})
	stop(t, ms[2])
	l := leader(t, ms[:2])
	for range 40 {
		if _, err := l.Client().Put(t.Context(), "k", strings.Repeat("x", 256<<10)); err != nil {
			t.Fatal(err)
		}
	}
	slow.hold.Store(true)
	back := start(t, late)
	waitFor(t, "a raft snapshot in flight", slow.throttling)
	defragDone := startDefrag(t.Context(), l)
	checkProgressDuring(t, l, defragDone)
	slow.hold.Store(false)
	select {
	case err := <-defragDone:
		if err != nil {
			t.Error(err)
		}
	case <-time.After(testTimeout):
		t.Fatal("no defragmentation after the raft snapshot")
	}
	eventually(t, "the late member has the data", func() bool {
		r, err := back.Client().Get(t.Context(), "k", clientv3.WithSerializable())
		return err == nil && len(r.Kvs) == 1
	})
}

// A bit flips in the running leader's database, and a late member needs a raft snapshot. It gets an intact member's.
func TestCorruptLeaderSendsNoRaftSnapshot(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	for name, text := range map[string]string{"revision": "_" + strings.Repeat("\x00", 8) + "\x0a\x07the-key", "record": "\x07the-key"} {
		t.Run(name, func(t *testing.T) {
			var configs []embed.Config
			ms := startCluster(t, 3, func(c *embed.Config) {
				c.EtcdConfig = shortLog
				configs = append(configs, *c)
			})
			stop(t, ms[2])
			putMany(t, ms[0], "earlier", 1)
			l := leader(t, ms[:2])
			putAll(t, l, "the-key", "v")
			putMany(t, l, "later", 150)
			wantCorrupt(t, l) // commits
			flipText(t, memberdir.Dir{Data: configs[slices.Index(ms, l)].Dir}.DB(), text)
			late := start(t, configs[2])
			eventually(t, "the late member has intact data", func() bool { return countLocal(t, late, "the-key") == 1 })
			putMany(t, late, "last", 1)
			if err := l.Err(); err != nil {
				t.Errorf("the former leader, whose vote the quorum needed, has died: %v", err)
			}
		})
	}
}

// A sole voter cannot step down, so raft asks it again for the snapshot that it has just aborted.
func TestCorruptLeaderBacksOff(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	var aborts atomic.Int32
	var dir string
	l := startCluster(t, 1, governed, withShortLog, func(c *embed.Config) {
		dir = c.Dir
		c.Logger = slog.New(slog.NewTextHandler(lineWriter(func(line string) {
			if strings.Contains(line, "aborting a raft snapshot") {
				aborts.Add(1)
			}
		}), nil))
	})[0]
	putAll(t, l, "the-key", "v")
	putMany(t, l, "later", 150)
	wantCorrupt(t, l) // commits
	flipText(t, memberdir.Dir{Data: dir}.DB(), "\x07the-key")

	c := fastConfig(t)
	c.Name, c.PeerURL, c.RaftID, c.Governed, c.InitialCluster = "late", freeURL(t), 0x100000003039, refuseRemoval, urls(t, l)
	began := time.Now()
	if err := l.Admit(t.Context(), embed.MemberInfo{ID: c.RaftID, Name: c.Name, PeerURLs: []string{c.PeerURL}}); err != nil {
		t.Fatal(err)
	}
	start(t, c)
	eventually(t, "the snapshot is aborted", func() bool { return aborts.Load() > 0 })
	time.Sleep(time.Second) // 20 heartbeats
	if n, lasted := aborts.Load(), time.Since(began); time.Duration(n-1)*5*time.Second > lasted {
		t.Errorf("%d snapshots in %v", n, lasted)
	}
}

// slowProxy forwards connections to a raft port. While hold is set, it throttles those that carry a snapshot.
type slowProxy struct {
	to         string
	hold       atomic.Bool
	throttling chan struct{} // closed when a snapshot is first throttled
	once       sync.Once
}

// newSlowProxy listens at address, which must be free.
func newSlowProxy(t *testing.T, address string) *slowProxy {
	t.Helper()
	s := &slowProxy{to: strings.TrimPrefix(freeURL(t), "http://"), throttling: make(chan struct{})}
	l, err := net.Listen("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	go func() {
		for {
			from, err := l.Accept()
			if err != nil {
				return
			}
			go s.forward(from)
		}
	}()
	return s
}

func (s *slowProxy) forward(from net.Conn) {
	defer from.Close()
	to, err := net.Dial("tcp", s.to)
	if err != nil {
		return
	}
	defer to.Close()
	go func() { io.Copy(from, to); from.Close() }()
	b := make([]byte, 4<<10)
	isSnapshot := false
	for {
		n, err := from.Read(b)
		if err != nil {
			return
		}
		isSnapshot = isSnapshot || strings.HasPrefix(string(b[:n]), "POST /raft/snapshot")
		if isSnapshot && s.hold.Load() {
			s.once.Do(func() { close(s.throttling) })
			time.Sleep(50 * time.Millisecond)
		}
		if _, err := to.Write(b[:n]); err != nil {
			return
		}
	}
}

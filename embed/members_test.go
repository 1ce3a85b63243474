package embed_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/embed/router"
	"github.com/quorate/quorate/internal/testenv"
)

// refuseRemoval is a Config.Governed that refuses every removal.
func refuseRemoval(context.Context, uint64) error { return errors.New("nobody goes") }

func governed(c *embed.Config) { c.Governed = refuseRemoval }

// withShortLog retains so few entries that a joining member needs a raft snapshot.
func withShortLog(c *embed.Config) {
	c.EtcdConfig = func(e *embed.EtcdConfig) { e.SnapshotCount, e.SnapshotCatchUpEntries = 10, 5 }
}

// urls returns the members' peer URLs by name, for a joining member's InitialCluster.
func urls(t *testing.T, m *embed.Member) map[string]string {
	t.Helper()
	l, err := m.List(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	out := map[string]string{}
	for _, x := range l {
		out[x.Name] = x.PeerURLs[0]
	}
	return out
}

// A machine that lost its disk rejoins at its dead member's address, and receives the data.
func TestJoin(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	ms := startCluster(t, 3, governed, withShortLog)
	l := leader(t, ms)
	lost := without(ms, l)[0]
	old, was := lost.Status().ID, urls(t, l)
	stop(t, lost)
	for range 50 {
		if _, err := l.Client().Put(t.Context(), "k", "v"); err != nil {
			t.Fatal(err)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()

	var url string
	for _, x := range l.Members() {
		if x.ID == old {
			url = was[x.Name]
			delete(was, x.Name)
		}
	}
	if err := l.Remove(ctx, old); err != nil {
		t.Fatal(err)
	}
	const id uint64 = 0x100000003039
	if err := l.Admit(ctx, embed.MemberInfo{ID: id, Name: "again", PeerURLs: []string{url}}); err != nil {
		t.Fatal(err)
	}
	was["silent"] = unresponsiveURL(t) // must not delay the join
	c := fastConfig(t)
	c.Name = "again"
	c.PeerURL = url
	c.InitialCluster = was
	c.RaftID = id
	c.Governed = refuseRemoval
	c.Socket = testenv.ShortDir(t) + "/s"
	c.Tick = 50 * time.Millisecond
	c.Election = time.Second
	var gotSnapshot atomic.Bool
	c.Logger = slog.New(slog.NewTextHandler(lineWriter(func(line string) {
		if strings.Contains(line, "received and saved database snapshot") {
			gotSnapshot.Store(true)
		}
	}), &slog.HandlerOptions{Level: slog.LevelDebug}))
	m := start(t, c)
	if got := m.Status().ID; got != id {
		t.Fatalf("the ID is %x, want %x", got, id)
	}
	if g, err := m.Client().Get(ctx, "k"); err != nil || len(g.Kvs) != 1 {
		t.Fatalf("read on the learner: %v, %v", g, err)
	}
	if !gotSnapshot.Load() {
		t.Error("the learner received no raft snapshot")
	}
	checkSocketServes(t, m)
	eventually(t, "the learner is promoted", func() bool { return l.Promote(ctx, id) == nil })
	if err := l.TransferLeadership(ctx, id); err != nil {
		t.Fatal(err)
	}
	list, err := m.List(ctx)
	if err != nil || len(list) != 3 || m.Status().Leader != id {
		t.Errorf("after the leadership transfer the members are %v, %v", list, err)
	}

	// It restarts only under its own ID.
	stop(t, m)
	c.RaftID, c.InitialCluster = id+1, nil
	if _, err := embed.Start(t.Context(), c); !errors.Is(err, embed.ErrOtherMember) {
		t.Errorf("under another ID: %v, want ErrOtherMember", err)
	}
	c.RaftID = id
	m = start(t, c)
	if m.Status().ID != id {
		t.Errorf("after the restart the ID is %x, want %x", m.Status().ID, id)
	}
}

// checkSocketServes checks that a learner's socket serves what any member's does.
func checkSocketServes(t *testing.T, m *embed.Member) {
	t.Helper()
	eventually(t, "the member reports that it is a learner", func() bool { return m.Status().Learner })
	c := dial(t, strings.TrimPrefix(m.Client().Endpoints()[0], "unix://"))
	ctx, cancel := context.WithTimeout(clientv3.WithRequireLeader(t.Context()), testTimeout)
	defer cancel()
	w := c.Watch(ctx, "learner", clientv3.WithPrefix())
	s, err := concurrency.NewSession(c, concurrency.WithContext(ctx))
	if err != nil {
		t.Fatalf("session on a learner: %v", err)
	}
	defer s.Close()
	if err := concurrency.NewMutex(s, "learner").Lock(ctx); err != nil {
		t.Errorf("lock on a learner: %v", err)
	}
	if _, err := c.KeepAliveOnce(ctx, s.Lease()); err != nil {
		t.Errorf("keep a lease alive on a learner: %v", err)
	}
	if r := <-w; r.Err() != nil || len(r.Events) == 0 {
		t.Errorf("a watch on a learner got %v, %v", r.Events, r.Err())
	}
	if g, err := c.Get(ctx, "learner", clientv3.WithPrefix()); err != nil || len(g.Kvs) != 1 {
		t.Errorf("a linearizable read on a learner: %v, %v", g, err)
	}
}

type lineWriter func(line string)

func (l lineWriter) Write(b []byte) (int, error) { l(string(b)); return len(b), nil }

// unresponsiveURL returns the URL of a server that accepts requests and never responds.
func unresponsiveURL(t *testing.T) string {
	s := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }))
	t.Cleanup(s.Close)
	return s.URL
}

// A member that reaches no peer does not start, and leaves nothing behind that would block a later start.
func TestJoinUnreachableCluster(t *testing.T) {
	t.Parallel()
	c := fastConfig(t)
	c.RaftID, c.InitialCluster = 7, map[string]string{"gone": freeURL(t), "lost": freeURL(t), "off": freeURL(t)}
	for range 2 {
		_, err := embed.Start(t.Context(), c)
		if !errors.Is(err, embed.ErrNoAnswer) {
			t.Fatalf("Start returned %v, want ErrNoAnswer", err)
		}
		for name, url := range c.InitialCluster {
			if !strings.Contains(err.Error(), url) {
				t.Errorf("the error does not explain why %s is unreachable: %v", name, err)
			}
		}
	}
	if d, err := embed.Inspect(c); err != nil || d.Log {
		t.Errorf("Inspect returned %+v, %v", d, err)
	}
}

// A member that has received no raft message has no state, so it may restart under another ID.
func TestJoinAgain(t *testing.T) {
	t.Parallel()
	one := startReady(t, fastConfig(t))
	c := fastConfig(t)
	c.Name, c.InitialCluster = "b", map[string]string{"a": one.Members()[0].PeerURLs[0]}
	for c.RaftID = 7; c.RaftID < 9; c.RaftID++ {
		m := start(t, c)
		if got := m.Status().ID; got != c.RaftID {
			t.Errorf("the ID is %x, want %x", got, c.RaftID)
		}
		stop(t, m)
		if d, err := embed.Inspect(c); err != nil || !d.Unborn {
			t.Errorf("Inspect returned %+v, %v", d, err)
		}
	}
}

// etcd clients can read the member list, but change it only through Config.Governed.
func TestGoverned(t *testing.T) {
	t.Parallel()
	removals := make(chan uint64, 2)
	c := fastConfig(t)
	c.Socket = filepath.Join(testenv.ShortDir(t), "s")
	c.Governed = func(_ context.Context, id uint64) error {
		removals <- id
		if id == 1 {
			return errors.New("it runs")
		}
		return nil
	}
	m := startReady(t, c)
	outside, err := clientv3.New(clientv3.Config{Endpoints: []string{"unix://" + c.Socket}})
	if err != nil {
		t.Fatal(err)
	}
	defer outside.Close()
	rt := router.New()
	defer rt.Close()
	rt.Put(m)
	for name, cl := range map[string]*clientv3.Client{"in process": m.Client(), "on the socket": outside, "in the seat": rt.Client()} {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
			defer cancel()
			for what, change := range map[string]func() error{
				"add":     func() error { _, err := cl.MemberAdd(ctx, []string{"http://127.0.0.1:9"}); return err },
				"learner": func() error { _, err := cl.MemberAddAsLearner(ctx, []string{"http://127.0.0.1:9"}); return err },
				"update": func() error {
					_, err := cl.MemberUpdate(ctx, m.Status().ID, []string{"http://127.0.0.1:9"})
					return err
				},
				"promote": func() error { _, err := cl.MemberPromote(ctx, m.Status().ID); return err },
			} {
				if err := change(); err == nil || !strings.Contains(err.Error(), "manually") {
					t.Errorf("%s: %v", what, err)
				}
			}
			if _, err := cl.MemberRemove(ctx, 1); err == nil || !strings.Contains(err.Error(), "it runs") {
				t.Errorf("a removal that the program refuses: %v", err)
			}
			<-removals
			r, err := cl.MemberRemove(ctx, 2)
			if err != nil || len(r.Members) != 1 || r.Header.ClusterId != m.Status().ClusterID {
				t.Errorf("a removal: %v, %v", r, err)
			}
			if got := <-removals; got != 2 {
				t.Errorf("the program was asked to remove %x", got)
			}
		})
	}
	_, err = outside.MemberPromote(t.Context(), 1)
	if code := status.Code(err); err == nil || (code != codes.FailedPrecondition && code != codes.Unknown) {
		t.Errorf("a refusal on the socket is %v", err)
	}
	if l, err := m.List(t.Context()); err != nil || len(l) != 1 {
		t.Errorf("the list is %v, %v", l, err)
	}
}

// If the response to a change is lost, its outcome is read back, and it is not proposed twice.
func TestMembershipChangeWithoutResponse(t *testing.T) {
	t.Parallel()
	ms := startCluster(t, 3, governed)
	m := without(ms, leader(t, ms))[0]
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	x := embed.MemberInfo{ID: 77, Name: "new", PeerURLs: []string{freeURL(t)}}
	if err := m.Admit(ctx, x); err != nil {
		t.Fatal(err)
	}
	if err := m.Admit(ctx, x); err != nil { // etcd reports that the member exists, which counts as success
		t.Error("repeated Admit:", err)
	}
	if err := m.Admit(ctx, embed.MemberInfo{ID: 78, Name: "newer", PeerURLs: []string{freeURL(t)}}); err == nil {
		t.Error("a second learner was admitted")
	}
	for range 2 {
		if err := m.Remove(ctx, x.ID); err != nil {
			t.Error("removed:", err)
		}
	}
	if err := m.Admit(ctx, x); err == nil {
		t.Error("a raft ID was reused")
	}
	if l, err := m.List(ctx); err != nil || len(l) != 3 {
		t.Error(fmt.Sprint(l), err)
	}
}

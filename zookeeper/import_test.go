package zookeeper

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/namespace"

	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/zookeeper/internal/tree"
	"github.com/quorate/quorate/zookeeper/internal/wire"
)

// A tcpPort is Serve on loopback, with keys of its own. The tests of cluster-test import from a real ZooKeeper.
type tcpPort struct {
	t       *testing.T
	work    *sync.WaitGroup
	client  *clientv3.Client
	address string
}

func serveTCP(t *testing.T, store *clientv3.Client, prefix string) *tcpPort {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	p := &tcpPort{t, new(sync.WaitGroup), clientv3.NewCtxClient(t.Context()), l.Addr().String()}
	p.client.KV, p.client.Watcher, p.client.Lease = namespace.NewKV(store.KV, prefix), namespace.NewWatcher(store.Watcher, prefix), store.Lease
	p.work.Go(func() { Serve(t.Context(), p.client, l, Options{}) })
	t.Cleanup(p.work.Wait)
	return p
}

// connect opens a session at which the znode exists.
func (p *tcpPort) connect(path string) *client {
	p.t.Helper()
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		c := &client{T: p.t, work: p.work, hello: wire.Hello{Timeout: 40000}}
		sock, err := net.Dial("tcp", p.address)
		if err != nil || c.greet(sock) != nil {
			continue
		}
		c.send(login("digest", "bob:password"), get(path))
		c.next()
		if answer, ok := c.next(); ok && answer.code == wire.OK {
			return c
		}
		sock.Close()
	}
	p.t.Fatalf("no session finds %s", path)
	return nil
}

// describe returns all that a client can learn about these znodes.
func (c *client) describe(paths []string) (all []string) {
	for _, path := range paths {
		all = append(all, fmt.Sprintf("%s %x %x", path, c.do(get(path)).Rest(), c.do(ask{wire.GetACL, wire.Writer{}.Text(path)}).Rest()))
	}
	return all
}

func TestImport(t *testing.T) {
	ctx, store := t.Context(), nodetest.New(t).Etcd()
	from, to := serveTCP(t, store, "from/"), serveTCP(t, store, "to/")
	c := from.connect("/")
	c.do(create("/q", "data", persistent), createWith("/secret", "x", persistent, []wire.Grant{{Rights: wire.MayAll, Identity: wire.Identity{Scheme: "auth"}}}), set("/q", strings.Repeat("x", 100<<10)))
	c.do(slices.Repeat([]ask{create("/q/n", "", sequential)}, batch+2)...)
	c.do(remove("/q/n0000000000"), create("/secret/mine", "", ephemeral))
	paths := []string{"/", "/q", "/q/n0000000001", fmt.Sprintf("/q/n%010d", batch+1), "/zookeeper"}
	want := c.describe(paths)

	bob := ImportOptions{Digests: []string{"bob:password"}}
	refused := func(servers string, o ImportOptions, reason error, words string) {
		t.Helper()
		if _, err := Import(ctx, to.client, servers, o); !errors.Is(err, reason) || !strings.Contains(err.Error(), words) {
			t.Errorf("from %q: %v, want %q", servers, err, words)
		}
	}
	refused(from.address, ImportOptions{}, ErrSource, "--digest")
	refused(from.address, ImportOptions{Digests: []string{"bob"}}, ErrSource, "colon")
	refused(from.address, ImportOptions{Digests: bob.Digests, Quota: 512 << 10}, ErrTooLarge, "set quota in apps to 2")
	refused(from.address+"/solr", bob, ErrSource, "write only "+from.address)
	refused("zk://"+from.address, bob, ErrSource, "URL")
	refused(" ", bob, ErrSource, "empty")
	early := to.connect("/")
	refused(from.address, bob, ErrInUse, "1 sessions")
	early.do(bye)

	done, err := Import(ctx, to.client, from.address+", "+from.address+"/", bob)
	if err != nil || done.Znodes != batch+6 || done.Ephemerals != 1 {
		t.Fatalf("%+v, %v", done, err)
	}
	c = to.connect("/secret")
	if got := c.describe(paths); !slices.Equal(got, want) {
		t.Errorf("the copy differs:\n%.300s\n%.300s", got, want)
	}
	c.fails(get("/secret/mine"), wire.NoNode)
	if next := c.do(create("/q/n", "", sequential)); next.zxid <= done.Zxid || next.Text() != fmt.Sprintf("/q/n%010d", batch+2) {
		t.Errorf("numbers or zxids do not go on: %+v after %+v", next, done)
	}
	c.do(bye)
	refused(from.address, bob, ErrInUse, "260 znodes")
}

func TestImportRefusesASourceThatChanges(t *testing.T) {
	from := serveTCP(t, nodetest.New(t).Etcd(), "")
	c := from.connect("/")
	z, err := dial(t.Context(), from.address, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer z.close()
	if err := (&copier{tree: tree.New(), limit: 1 << 20}).walk(z); err != nil {
		t.Fatal(err)
	}
	z.sock = &meddler{Conn: z.sock, meddle: func() { c.do(set("/", "x")) }}
	if err := (&copier{tree: tree.New(), limit: 1 << 20}).walk(z); !errors.Is(err, ErrInUse) {
		t.Errorf("a change during the walk: %v", err)
	}
}

// A meddler does something before the third write: the first is a sync, and the second asks for the root.
type meddler struct {
	net.Conn
	writes int
	meddle func()
}

func (m *meddler) Write(b []byte) (int, error) {
	if m.writes++; m.writes == 3 {
		m.meddle()
	}
	return m.Conn.Write(b)
}

func TestImportDoesNotReplaceWhatAClientWritesMeanwhile(t *testing.T) {
	for _, before := range []string{cutKey, baseKey} {
		onSite(t, 1, func(s *site) {
			a, tool := s.port("a"), s.port("tool")
			tool.stop()
			client := clientv3.NewCtxClient(context.Background())
			client.KV = tappedKV{tool.Etcd().KV, tool}
			importing := newServer(context.Background(), newPort(client, Options{}))
			defer importing.fail(nil)
			if err := importing.load(); err != nil {
				s.Fatal(err)
			}
			tool.tap(func(ctx context.Context, key string, commit commit) (*clientv3.TxnResponse, error) {
				if key == before {
					a.connect().do(create("/mine", "", persistent))
				}
				return commit(ctx)
			})
			if err := importing.install(tree.New(), 1); !errors.Is(err, ErrInUse) || !s.port("b").connect().has("/mine") {
				s.Errorf("a write before %s is lost: %v", before, err)
			}
		})
	}
}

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

	"github.com/quorate/quorate/internal/bounds"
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
	p.client.KV = namespace.NewKV(store.KV, prefix)
	p.client.Watcher = namespace.NewWatcher(store.Watcher, prefix)
	p.client.Lease = store.Lease
	p.work.Go(func() { Serve(t.Context(), p.client, l, Options{}) })
	t.Cleanup(p.work.Wait)
	return p
}

// connect opens a session at which the znode exists.
func (p *tcpPort) connect(path string) *client {
	p.t.Helper()
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		c := &client{T: p.t, work: p.work, hello: wire.Handshake{Timeout: 40000}}
		sock, err := net.Dial("tcp", p.address)
		if err != nil || c.handshake(sock) != nil {
			continue
		}
		c.send(login("digest", "bob:password"), get(path))
		c.next()
		if resp, ok := c.next(); ok && resp.code == wire.OK {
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
		all = append(all, fmt.Sprintf("%s %x %x", path, c.do(get(path)).Rest(), c.do(testRequest{wire.GetACL, wire.Writer{}.Text(path)}).Rest()))
	}
	return all
}

func TestImport(t *testing.T) {
	ctx, store := t.Context(), nodetest.New(t).Etcd()
	from, to := serveTCP(t, store, "from/"), serveTCP(t, store, "to/")
	c := from.connect("/")
	c.do(create("/q", "data", persistent),
		createWith("/secret", "x", persistent, []wire.Grant{{Rights: wire.MayAll, Identity: wire.Identity{Scheme: "auth"}}}),
		set("/q", strings.Repeat("x", 100<<10)))
	c.do(slices.Repeat([]testRequest{create("/q/n", "", sequential)}, importBatchSize+2)...)
	c.do(remove("/q/n0000000000"), create("/secret/mine", "", ephemeral))
	paths := []string{"/", "/q", "/q/n0000000001", fmt.Sprintf("/q/n%010d", importBatchSize+1), "/zookeeper"}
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
	refused(from.address, ImportOptions{Digests: bob.Digests, Quota: 512 << 10}, ErrTooLarge, `set "quota" in "apps" to 2`)
	refused(from.address+"/solr", bob, ErrSource, "write only "+from.address)
	refused("zk://"+from.address, bob, ErrSource, "URL")
	refused(" ", bob, ErrSource, "empty")
	early := to.connect("/")
	refused(from.address, bob, ErrInUse, "1 sessions")
	early.do(closeSession)

	done, err := Import(ctx, to.client, from.address+", "+from.address+"/", bob)
	if err != nil || done.Znodes != importBatchSize+6 || done.Ephemerals != 1 {
		t.Fatalf("%+v, %v", done, err)
	}
	if done.Restricted != 1 || done.FirstRestricted != "/secret" {
		t.Errorf("the ACL that the port now enforces is not reported: %+v", done)
	}
	c = to.connect("/secret")
	if got := c.describe(paths); !slices.Equal(got, want) {
		t.Errorf("the imported tree differs:\n%.300s\n%.300s", got, want)
	}
	c.expectError(get("/secret/mine"), wire.NoNode)
	if next := c.do(create("/q/n", "", sequential)); next.zxid <= done.Zxid || next.Text() != fmt.Sprintf("/q/n%010d", importBatchSize+2) {
		t.Errorf("numbers or zxids do not continue: %+v after %+v", next, done)
	}
	c.do(closeSession)
	refused(from.address, bob, ErrInUse, "260 znodes")
}

func TestImportRefusesASourceThatChanges(t *testing.T) {
	from := serveTCP(t, nodetest.New(t).Etcd(), "")
	c := from.connect("/")
	z, err := dialSource(t.Context(), from.address, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer z.close()
	if err := (&copier{tree: tree.New(), limit: 1 << 20}).walk(z); err != nil {
		t.Fatal(err)
	}
	z.sock = &interferingConn{Conn: z.sock, interfere: func() { c.do(set("/", "x")) }}
	if err := (&copier{tree: tree.New(), limit: 1 << 20}).walk(z); !errors.Is(err, ErrInUse) {
		t.Errorf("a change during the walk: %v", err)
	}
}

// An interferingConn calls interfere before the third write. The first is a sync, and the second reads the root.
type interferingConn struct {
	net.Conn
	writes    int
	interfere func()
}

func (c *interferingConn) Write(b []byte) (int, error) {
	c.writes++
	if c.writes == 3 {
		c.interfere()
	}
	return c.Conn.Write(b)
}

func TestImportDoesNotReplaceWhatAClientWritesMeanwhile(t *testing.T) {
	for _, before := range []string{cutKey, baseKey} {
		withCluster(t, 1, func(s *testCluster) {
			a, tool := s.port("a"), s.port("tool")
			tool.stop()
			client := clientv3.NewCtxClient(context.Background())
			client.KV = tappedKV{tool.Etcd().KV, tool}
			importing := newServer(context.Background(), newPort(client, Options{}, bounds.ZooKeeper{}))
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

func TestImportNamesZnodesThatCannotBeWrittenAgain(t *testing.T) {
	store := nodetest.New(t).Etcd()
	from, to := serveTCP(t, store, "from/"), serveTCP(t, store, "to/")
	fits := set("/fits", strings.Repeat("x", 5000))
	from.connect("/").do(create("/fits", "", persistent), fits, create("/over", strings.Repeat("x", 5001), persistent), closeSession)
	var named []string
	limit := int64(len(wire.Writer{}.Request(1, fits.op, fits.body)) - 4)
	done, err := Import(t.Context(), to.client, from.address, ImportOptions{MaxRequest: limit, Oversized: func(path string, request int64) {
		named = append(named, fmt.Sprint(path, " ", request-limit))
	}})
	if err != nil || done.Oversized != 1 || fmt.Sprint(named) != "[/over 1]" {
		t.Errorf("%+v, %v; it names %v", done, err, named)
	}
}

func TestImportReplacesACLs(t *testing.T) {
	store := nodetest.New(t).Etcd()
	from, to := serveTCP(t, store, "from/"), serveTCP(t, store, "to/")
	grant := func(rights wire.Rights, scheme, id string) wire.Grant {
		return wire.Grant{Rights: rights, Identity: wire.Identity{Scheme: scheme, ID: id}}
	}
	read, old := grant(wire.MayRead, "world", "anyone"), tree.New()
	old.Import("/brokers", nil, []wire.Grant{grant(wire.MayAll, "sasl", "kafka"), read}, wire.Stat{})
	old.Import("/other", nil, []wire.Grant{
		grant(wire.MayWrite, "sasl", "a"),
		grant(wire.MayWrite, "sasl", "b"),
		grant(wire.MayAdmin, "x509", "CN=a,O=b"),
		read,
	}, wire.Stat{})
	seeder := newServer(t.Context(), newPort(from.client, Options{}, bounds.ZooKeeper{}))
	if err := errors.Join(seeder.load(), seeder.install(old, 1)); err != nil {
		t.Fatal(err)
	}
	from.connect("/brokers").do(closeSession)

	_, err := Import(t.Context(), to.client, from.address, ImportOptions{ReplaceACLs: []string{"sasl:a=world:anyone"}})
	if want := `"sasl:b" at "/other", "sasl:kafka" at "/brokers", "x509:CN=a,O=b" at "/other"`; !errors.Is(err, ErrSource) ||
		!strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), "--replace-acl") {
		t.Errorf("without a rule for each: %v", err)
	}
	rules := []string{"sasl=ip:10.0.0.0/8", " sasl:kafka =digest:bob:password", "x509:CN=a,O=b=digest:" + digest("bob:password")}
	if done, err := Import(t.Context(), to.client, from.address, ImportOptions{ReplaceACLs: rules}); err != nil || done.Replaced != 2 {
		t.Fatalf("%+v, %v", done, err)
	}
	c := to.connect("/brokers")
	c.do(set("/brokers", "bob may"))
	c.expectError(set("/other", "bob may not"), wire.NoAuth)
	want := []wire.Grant{grant(wire.MayWrite, "ip", "10.0.0.0/8"), grant(wire.MayAdmin, "digest", digest("bob:password")), read}
	if got := c.do(testRequest{wire.GetACL, wire.Writer{}.Text("/other")}).Grants(); !slices.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
}

func TestBadReplacementsAreRefused(t *testing.T) {
	for rules, want := range map[string]string{
		"sasl":                               "no =",
		"sasl=anyone":                        "no =",
		"sasl=sasl:secret":                   "no =",
		"=world:anyone":                      "no scheme",
		"digest:bob=world:anyone":            "kept as they are",
		"sasl=world:all":                     "not an identity",
		"sasl=digest:secret":                 "not an identity",
		"sasl=digest:secret:":                "not an identity",
		"sasl=ip:example":                    "not an identity",
		"sasl=world:anyone sasl=ip:10.0.0.1": "twice",
	} {
		if _, err := parseReplacements(strings.Fields(rules)); !errors.Is(err, ErrSource) ||
			!strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: %v, want %q", rules, err, want)
		}
	}
}

func FuzzReplacements(f *testing.F) {
	f.Add("x509:CN=a=digest:u:p=ip:")
	f.Add("sasl=ip:::1")
	f.Fuzz(func(t *testing.T, rule string) {
		all, err := parseReplacements([]string{rule})
		for _, to := range all {
			if !tree.IsSupported(to) {
				t.Errorf("%q gives %v", rule, to)
			}
		}
		if (len(all) == 1) == errors.Is(err, ErrSource) {
			t.Errorf("%q gives %v, %v", rule, all, err)
		}
	})
}

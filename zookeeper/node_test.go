package zookeeper

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/listen"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/zookeeper/internal/wire"
)

// startNode starts a node whose application has the port.
func startNode(t *testing.T, app node.App) (*node.Node, *tcpPort) {
	port, release, err := listen.ReservePorts(1)
	if err != nil {
		t.Fatal(err)
	}
	p := &tcpPort{t: t, work: new(sync.WaitGroup), address: fmt.Sprint("127.0.0.1:", port)}
	t.Cleanup(release)
	t.Cleanup(p.work.Wait)
	app.Name, app.ZooKeeper = "shop", port
	return nodetest.New(t, node.Config{ZooKeeper: Serve, Apps: []node.App{app}}), p
}

func TestTheNodeShowsAFullTree(t *testing.T) {
	testenv.Long(t)
	n, p := startNode(t, node.App{Quota: smallQuota})
	p.connect("/").expectError(create("/large", strings.Repeat("x", smallQuota/treeShare), persistent), wire.SystemError)
	hasQuotaProblem := func() bool {
		return slices.ContainsFunc(n.Status().Problems, func(p Problem) bool { return p.Code == "app-quota" })
	}
	if !testenv.Poll(time.Minute, hasQuotaProblem) {
		t.Fatalf("problems: %v", n.Status().Problems)
	}
}

func TestNoSessionSurvivesARestore(t *testing.T) {
	testenv.Long(t)
	n, p := startNode(t, node.App{Quota: smallQuota})
	c := p.connect("/")
	c.do(create("/kept", "", persistent), create("/lock", "", ephemeral))
	saved, err := n.SaveSnapshot(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	last := c.do(create("/later", "", persistent)).zxid
	if _, err := n.Restore(t.Context(), saved.Name, node.RestoreOptions{NoWait: true}); err != nil {
		t.Fatal(err)
	}
	for ok := true; ok; _, ok = c.next() { // until the node hangs up
	}
	after := p.connect("/kept")
	sock, err := net.Dial("tcp", p.address)
	if err != nil {
		t.Fatal(err)
	}
	if err := c.handshake(sock); !errors.Is(err, errExpired) {
		t.Errorf("the session: %v", err)
	}
	if after.has("/later") || after.has("/lock") || after.hello.LastZxid <= last {
		t.Errorf("the tree has %v, at zxid %d after %d", after.do(children("/")).Texts(), after.hello.LastZxid, last)
	}
}

func TestTheNodeRaisesTheLimitsToTheirBounds(t *testing.T) {
	testenv.Long(t)
	n, p := startNode(t, node.App{Quota: 2 * treeShare * maxRequestLimit, ZooKeeperMaxRequest: maxRequestLimit, ZooKeeperMaxSession: maxSessionLimit})
	c, data := p.connect("/"), randomData(maxRequestLimit-setDataBytes-1)
	c.hello = wire.Handshake{Timeout: 1 << 30}
	sock, err := net.Dial("tcp", p.address)
	if err != nil {
		t.Fatal(err)
	}
	if err := c.handshake(sock); err != nil || int64(c.hello.Timeout) != maxSessionLimit.Milliseconds() {
		t.Fatalf("the timeout is %d ms: %v", c.hello.Timeout, err)
	}
	if c.do(set("/", data), get("/")).Text() != data {
		t.Error("the znode has other data")
	}
	if apps, err := n.Apps(t.Context()); err != nil || apps[0].ZooKeeperMaxRequest != maxRequestLimit {
		t.Errorf("an import would not know the limit: %+v, %v", apps, err)
	}
}

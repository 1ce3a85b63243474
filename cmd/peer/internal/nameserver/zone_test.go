package nameserver

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

func TestServices(t *testing.T) {
	t.Parallel()
	n := nodetest.New(t)
	c := serve(t, n)
	c.expect("web.service.peer", dns.TypeA, "NXDOMAIN")
	var all []*recipes.Registration
	for _, in := range []recipes.Instance{
		{Addr: "10.0.0.1:80", Weight: 3}, {Addr: "10.0.0.1:81"}, {Addr: "[2001:db8::1]:443"}, {Addr: "[::ffff:10.0.0.2]:http"},
		{Addr: "10.0.0.9:80", NotServing: true}, {Addr: recipes.NoAddr},
	} {
		in.Service = "web"
		all = append(all, register(t, n, in))
	}
	const v6 = "20010db8000000000000000000000001.addr.peer."
	const srv = "NOERROR 1 1 443 " + v6 + ", 1 1 80 0a000002.addr.peer., 1 1 81 0a000001.addr.peer., 1 3 80 0a000001.addr.peer."
	if r := c.expect("web.service.peer", dns.TypeSRV, srv); len(r.Extra) != 4 { // three addresses, and EDNS
		t.Errorf("beside the answer: %v", r.Extra)
	}
	c.expect("_web._tcp.service.peer", dns.TypeSRV, srv)
	if r := c.expect("wEb.SerVice.pEEr", dns.TypeA, "NOERROR 10.0.0.1, 10.0.0.2"); r.Answer[0].Header().Name != "wEb.SerVice.pEEr." {
		t.Errorf("the case of the question is lost: %v", r)
	}
	c.expect("web.service.peer", dns.TypeAAAA, "NOERROR 2001:db8::1")
	c.expect("web.service.peer", dns.TypeMX, "NOERROR")
	c.expect("0A000001.addr.peer", dns.TypeA, "NOERROR 10.0.0.1")
	c.expect("0a000001.addr.peer", dns.TypeAAAA, "NOERROR")
	c.expect(v6, dns.TypeAAAA, "NOERROR 2001:db8::1")
	for _, name := range []string{"peer", "service.peer", "leader.peer", "addr.peer", "_tcp.service.peer"} {
		c.expect(name, dns.TypeA, "NOERROR")
	}
	for _, name := range []string{"web.peer", "web.leader.peer", "x.web.service.peer", "_grpclb._tcp.web.service.peer", "0a00.addr.peer"} {
		c.expect(name, dns.TypeA, "NXDOMAIN")
	}

	all[0].SetServing(false)
	all[1].SetServing(false)
	c.expect("web.service.peer", dns.TypeA, "NOERROR 10.0.0.2")
	for i, r := range all {
		if i == 4 {
			c.expect("web.service.peer", dns.TypeSRV, "NOERROR") // it exists, but no instance is serving
		}
		if err := r.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	c.expect("web.service.peer", dns.TypeA, "NXDOMAIN")
}

// Each instance comes first in proportion to its weight.
func TestOrder(t *testing.T) {
	t.Parallel()
	n := nodetest.New(t)
	c := serve(t, n)
	for i, weight := range []int{800_000, 100_000, 100_000, 1} {
		register(t, n, recipes.Instance{Service: "web", Addr: fmt.Sprintf("10.0.0.%d:80", i+1), Weight: weight})
	}
	c.expect("web.service.peer", dns.TypeSRV,
		"NOERROR 1 1 80 0a000004.addr.peer., 1 65535 80 0a000001.addr.peer., 1 8192 80 0a000002.addr.peer., 1 8192 80 0a000003.addr.peer.")
	first := map[string]int{}
	for range 400 {
		first[c.exchange("udp", question("web.service.peer", dns.TypeA)).Answer[0].(*dns.A).A.String()]++
	}
	if first["10.0.0.1"] < 240 || first["10.0.0.2"] == 0 || first["10.0.0.3"] == 0 { // ten standard deviations
		t.Errorf("first were %v", first)
	}
}

func TestNames(t *testing.T) {
	t.Parallel()
	n := nodetest.New(t)
	c := serve(t, n)
	var all []*recipes.Registration
	for i, name := range []string{"Mail", "api.v2", "my jobs", "größe/x", "db", "DB", "Twin", "TWIN", "a b", "a-b", "_x._tcp", "x"} {
		all = append(all, register(t, n, recipes.Instance{Service: name, Addr: fmt.Sprintf("10.0.0.%d:80", i)}))
	}
	c.expect("x.service.peer", dns.TypeA, "NOERROR 10.0.0.11")
	for name, want := range map[string]string{
		"mail": "NOERROR 10.0.0.0", "API.v2": "NOERROR 10.0.0.1", `api\.v2`: "NOERROR 10.0.0.1", "v2": "NOERROR", "api": "NXDOMAIN",
		`my\032jobs`: "NOERROR 10.0.0.2", "my-jobs": "NOERROR 10.0.0.2", "my/jobs": "NXDOMAIN",
		"gr--e-x": "NOERROR 10.0.0.3", `gr\195\182\195\159e/x`: "NOERROR 10.0.0.3",
		"DB": "NOERROR 10.0.0.4", `a\032b`: "NOERROR 10.0.0.8", "a-b": "NOERROR 10.0.0.9", "_x._tcp": "NOERROR 10.0.0.10",
	} {
		c.expect(name+".service.peer", dns.TypeA, want)
	}
	if why := extendedError(c.expect("Twin.service.peer", dns.TypeA, "SERVFAIL")); !strings.Contains(why, `"TWIN"`) {
		t.Errorf("two names that differ in case: %s", why)
	}
	for _, r := range all {
		if r == all[7] {
			c.expect("twin.service.peer", dns.TypeA, "NOERROR 10.0.0.7")
		}
		if err := r.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	c.eventually(func() error {
		idx := c.zone.services
		idx.mu.RLock()
		defer idx.mu.RUnlock()
		if len(idx.keys)+len(idx.spellings)+len(idx.parents) > 0 {
			return fmt.Errorf("left are %v, %v, %v", idx.keys, idx.spellings, idx.parents)
		}
		return nil
	})
}

func TestHostNames(t *testing.T) {
	t.Parallel()
	n := nodetest.New(t)
	c := serve(t, n)
	for name, addrs := range map[string][]string{
		"web": {"Box1.example:80", "gone.example:80", "10.0.0.1:80"}, "gone": {"gone.example:80"},
		"broken": {"broken.example:80"}, "half": {"broken.example:80", "10.0.0.1:80"}, "odd": {strings.Repeat("x", 64) + ":80", "10.0.0.1:80"},
	} {
		for _, addr := range addrs {
			register(t, n, recipes.Instance{Service: name, Addr: addr})
		}
	}
	c.expect("web.service.peer", dns.TypeSRV, "NOERROR 1 1 80 0a000001.addr.peer., 1 1 80 box1.example., 1 1 80 gone.example.")
	c.expect("web.service.peer", dns.TypeA, "NOERROR 10.0.0.1, 192.0.2.7")
	c.expect("web.service.peer", dns.TypeAAAA, "NOERROR 2001:db8::7")
	c.expect("gone.service.peer", dns.TypeA, "NOERROR")
	c.expect("broken.service.peer", dns.TypeSRV, "NOERROR 1 1 80 broken.example.")
	c.expect("broken.service.peer", dns.TypeA, "SERVFAIL")
	c.expect("half.service.peer", dns.TypeA, "NOERROR 10.0.0.1")
	c.expect("odd.service.peer", dns.TypeSRV, "NOERROR 1 1 80 0a000001.addr.peer.")
	c.expect("box1.example", dns.TypeA, "REFUSED") // although the server has just looked it up
}

func TestLeaders(t *testing.T) {
	t.Parallel()
	n := nodetest.New(t)
	c := serve(t, n)
	const own, ownName = " 127.0.0.1", " 7f000001.addr.peer."
	for _, tc := range []struct{ value, a, srv string }{
		{"", own, ""},
		{"blue", own, ""},
		{"shard:blue", own, ""},
		{"10.0.0.5/24", own, ""},
		{"10.0.0.1", " 10.0.0.1", ""},
		{" 10.0.0.2:5432\n", " 10.0.0.2", " 1 1 5432 0a000002.addr.peer."},
		{"[2001:db8::1]:80", "", " 1 1 80 20010db8000000000000000000000001.addr.peer."},
		{"https://box1.example/admin", " 192.0.2.7", " 1 1 443 box1.example."},
		{"postgres://app@10.0.0.3/db", " 10.0.0.3", ""},
		{":8080", own, " 1 1 8080" + ownName},
		{"0.0.0.0:8081", own, " 1 1 8081" + ownName},
	} {
		l := lead(t, n, "Nightly run", tc.value)
		c.expect("nightly-run.leader.peer", dns.TypeA, "NOERROR"+tc.a)
		c.expect("nightly-run.leader.peer", dns.TypeSRV, "NOERROR"+tc.srv)
		if err := l.Resign(t.Context()); err != nil {
			t.Fatal(err)
		}
		c.expect("nightly-run.leader.peer", dns.TypeA, "NXDOMAIN")
	}
}

// A member and a proxy node give the same answers. Without quorum, both serve the last known instances and fail other
// queries.
func TestWithoutQuorum(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	m := nodetest.Cluster(t, 3, node.Config{CloseTimeout: time.Second})
	proxy := m.Node(m.Add(node.Config{Client: true, CloseTimeout: time.Second}))
	register(t, m.Node(1), recipes.Instance{Service: "web", Addr: "10.0.0.1:80"})
	register(t, m.Node(1), recipes.Instance{Service: "idle", Addr: "10.0.0.3:80", NotServing: true})
	register(t, m.Node(1), recipes.Instance{Service: "unasked", Addr: "10.0.0.2:80"})
	lead(t, m.Node(1), "nightly", "")
	both := []client{serve(t, m.Node(0)), serve(t, proxy)}
	for _, c := range both {
		c.expect("web.service.peer", dns.TypeA, "NOERROR 10.0.0.1")
		c.expect("idle.service.peer", dns.TypeA, "NOERROR")
		c.expect("nightly.leader.peer", dns.TypeA, "NOERROR 127.0.0.1")
		c.expect("none.service.peer", dns.TypeA, "NXDOMAIN")
		c.expect("none.leader.peer", dns.TypeA, "NXDOMAIN")
	}
	m.Kill(1, 2)
	for _, c := range both {
		for _, name := range []string{"nightly.leader", "none.leader", "none.service", "idle.service"} {
			if why := extendedError(c.expect(name+".peer", dns.TypeA, "SERVFAIL")); !strings.Contains(why, "peer status") {
				t.Errorf("%s: %s", name, why)
			}
		}
		c.eventually(func() error {
			if why := extendedError(c.expect("web.service.peer", dns.TypeA, "NOERROR 10.0.0.1")); !strings.Contains(why, "Stale") {
				return fmt.Errorf("the last known instances come with %q", why)
			}
			return nil
		})
	}
	both[0].expect("unasked.service.peer", dns.TypeA, "NOERROR 10.0.0.2")
}

// Only a current list of names can show that a name does not exist.
func TestStaleNameIndex(t *testing.T) {
	t.Parallel()
	z := &zone{cluster: newCluster(nodetest.New(t))}
	nothing := func(context.Context, string, string) lookupResult { return lookupResult{} }
	for current, want := range map[bool]int{true: dns.RcodeNameError, false: dns.RcodeServerFailure} {
		if got := z.answerForName(t.Context(), dns.Question{}, querier{}, &nameIndex{current: current}, "web", nothing); got.code != want {
			t.Errorf("the names are current: %t; the answer is %s", current, dns.RcodeToString[got.code])
		}
	}
}

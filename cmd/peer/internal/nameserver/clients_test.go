package nameserver

import (
	"fmt"
	"math"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// fakeInstances gives the service web these instances, without a registration for each. One real instance makes
// the name exist.
func (c client) fakeInstances(addrs ...string) {
	var all []recipes.Instance
	for _, addr := range addrs {
		all = append(all, recipes.Instance{Addr: addr})
	}
	c.eventually(func() error {
		if r := c.exchange("tcp", question("web.service.peer", dns.TypeMX)); r.Rcode != dns.RcodeSuccess {
			return fmt.Errorf("%v", r)
		}
		return nil
	})
	s := c.zone.cluster.cacheFor("web", "web")
	s.mu.Lock()
	defer s.mu.Unlock()
	s.service, s.epoch = fixed(all), 0
}

type fixed []recipes.Instance

func (fixed) Generation() uint64                              { return 1 }
func (f fixed) List() ([]recipes.Instance, recipes.Freshness) { return f, recipes.Freshness{} }

// cacheHost makes the result of a lookup known for longer than a test takes.
func (c client) cacheHost(name string, ip netip.Addr) {
	h := &hostLookup{done: make(chan struct{}), ips: []netip.Addr{ip}, finishedAt: time.Now().Add(time.Hour)}
	close(h.done)
	c.zone.hosts.mu.Lock()
	defer c.zone.hosts.mu.Unlock()
	c.zone.hosts.entries[name] = h
}

func serveWeb(t *testing.T) client {
	n := nodetest.New(t)
	register(t, n, recipes.Instance{Service: "web", Addr: "10.0.0.1:80"})
	return serve(t, n)
}

// queryFrom answers as if the query had come by UDP from that address.
func (c client) queryFrom(addr string, kind, size uint16) (r *dns.Msg, bytes int) {
	c.t.Helper()
	q := question("web.service.peer", kind).SetEdns0(size, false)
	r = c.reply(q, newQuerier(net.UDPAddrFromAddrPort(netip.AddrPortFrom(netip.MustParseAddr(addr), 5)), q))
	b, err := r.Pack()
	if err != nil {
		c.t.Fatal(err)
	}
	return r, len(b)
}

func ipOf(i int) netip.Addr { return netip.AddrFrom4([4]byte{10, 1, byte(i >> 8), byte(i)}) }

// HAProxy offers 8192 bytes, never asks over TCP, and asks this server for the targets of SRV records.
func TestDatagramSizes(t *testing.T) {
	t.Parallel()
	c := serveWeb(t)
	for _, byName := range []bool{false, true} {
		for _, n := range []int{1, 40, maxRecords, maxRecords + 1} {
			var addrs []string
			for i := range n {
				host := ipOf(i).String()
				if byName {
					host = fmt.Sprint("box", i, ".example")
					c.cacheHost(host, ipOf(i))
				}
				addrs = append(addrs, host+":80")
			}
			c.fakeInstances(addrs...)
			wantRecords := min(n, maxRecords)
			if r, _ := c.queryFrom("10.0.0.9", dns.TypeA, 8192); len(r.Answer) != wantRecords || r.Truncated {
				t.Errorf("%d instances, by name %t: %d A records, truncated %t", n, byName, len(r.Answer), r.Truncated)
			}
			if r, _ := c.queryFrom("10.0.0.9", dns.TypeAAAA, 8192); text(r) != "NOERROR" {
				t.Errorf("%d instances, by name %t: AAAA %s", n, byName, text(r))
			}
			r, bytes := c.queryFrom("10.0.0.9", dns.TypeSRV, 8192)
			if bytes > 8192 || r.Truncated != (n > 40) || len(r.Answer) < min(n, 100) || (byName && len(r.Extra) != len(r.Answer)+1) {
				t.Errorf("%d instances, by name %t: %d SRV records and %d more in %d bytes, truncated %t",
					n, byName, len(r.Answer), len(r.Extra), bytes, r.Truncated)
			}
			if again, _ := c.queryFrom("10.0.0.9", dns.TypeSRV, 8192); n <= maxRecords && text(again) != text(r) {
				t.Errorf("%d instances, by name %t: a truncated answer has other instances each time", n, byName)
			}
			for _, kind := range []uint16{dns.TypeA, dns.TypeSRV} {
				if r, bytes := c.queryFrom("192.0.2.1", kind, 65535); bytes > maxPublicUDPSize || r.Truncated != (len(r.Answer) < wantRecords) {
					t.Errorf("%d instances: %d records in %d bytes for a public address, truncated %t", n, len(r.Answer), bytes, r.Truncated)
				}
				if _, bytes := c.queryFrom("::1", kind, 65535); bytes > maxPrivateUDPSize {
					t.Errorf("%d instances: %d bytes", n, bytes)
				}
				if r := c.exchange("tcp", question("web.service.peer", kind)); len(r.Answer) != wantRecords || (wantRecords == maxRecords && len(r.Extra) > 0) {
					t.Errorf("%d instances, by name %t: %d records over TCP", n, byName, len(r.Answer))
				}
			}
		}
	}
	for i := range maxHosts {
		c.cacheHost(fmt.Sprint("box", i, ".example"), ipOf(i))
	}
	if c.zone.hosts.lookup("box1.more") != nil {
		t.Error("it keeps more host names than the limit")
	}
}

func TestLoopback(t *testing.T) {
	t.Parallel()
	const machine, container = "172.17.0.1", "172.17.0.2"
	c := serveWeb(t)
	c.zone.sourceAddrFor = func(ip netip.Addr) netip.Addr {
		if ip.IsLoopback() {
			return ip
		}
		return netip.MustParseAddr(machine)
	}
	c.cacheHost("box1", netip.MustParseAddr("127.0.1.1"))
	c.cacheHost("localhost", loopback)
	for _, tc := range []struct{ addr, asker, want string }{
		{"box1:80", container, machine}, {"box1:80", "127.0.0.1", "127.0.1.1"},
		{"localhost:80", container, ""}, {"localhost:80", "127.0.0.1", "127.0.0.1"},
		{"127.0.0.1:80", container, ""}, {"127.0.0.1:80", machine, "127.0.0.1"},
	} {
		c.fakeInstances(tc.addr)
		if r, _ := c.queryFrom(tc.asker, dns.TypeA, 1232); text(r) != strings.TrimSpace("NOERROR "+tc.want) {
			t.Errorf("%+v: %s", tc, text(r))
		}
		if r, _ := c.queryFrom(tc.asker, dns.TypeSRV, 1232); tc.asker == container && strings.Contains(r.String(), "127.0.") {
			t.Errorf("%+v: %v", tc, r)
		}
	}
}

// A resolver drops a whole name if one type of query fails for it.
func TestEveryType(t *testing.T) {
	t.Parallel()
	c := serveWeb(t)
	c.fakeInstances("10.0.0.1:80", "broken.example:80")
	for kind := range dns.TypeToString {
		for _, class := range []uint16{dns.ClassINET, dns.ClassANY, dns.ClassCHAOS} {
			q, want := question("web.service.peer", kind), dns.RcodeSuccess
			q.Question[0].Qclass = class
			if class == dns.ClassCHAOS || kind == dns.TypeAXFR || kind == dns.TypeIXFR {
				want = dns.RcodeRefused
			}
			if r := c.reply(q, querier{addr: loopback, maxSize: 512}); r.Rcode != want {
				t.Errorf("%v: %s", q.Question, text(r))
			}
		}
	}
}

// A query must not read all instances again.
func TestQueryReusesTheTable(t *testing.T) {
	t.Parallel()
	c := serveWeb(t)
	c.fakeInstances("10.0.0.1:80")
	s := c.zone.cluster.cacheFor("web", "web")
	if first, second := s.load(), s.load(); &first.all[0] != &second.all[0] {
		t.Error("each query makes a table")
	}
	var many []endpoint
	for i := range 5000 {
		many = append(many, endpoint{ip: ipOf(i), weight: 1})
	}
	late := 0
	for range 400 {
		if got := weightedSample(many, 10); !got[0].ip.Less(ipOf(2500)) {
			late++
		}
	}
	if late < 100 || late > 300 { // ten standard deviations
		t.Errorf("the second half came first %d times of 400", late)
	}
	many[4999].weight = min(1<<50, math.MaxInt)
	if got := weightedSample(many, 30); len(got) != 30 || got[0] != many[4999] ||
		!slices.ContainsFunc(got[1:], func(e endpoint) bool { return ipOf(500).Less(e.ip) }) {
		t.Errorf("drawn are %v", got)
	}
}

// Whatever a service is called, a query that has its bytes finds it, in any case. It leaves nothing behind.
func FuzzNames(f *testing.F) {
	r := rand.New(rand.NewPCG(39, 2))
	pieces := []string{"a", "B", ".", "-", "_", "_tcp", " ", "\\", "\\046", "\x00", "\xff", "ß", "İ", "/", "%2F", "@", "\"", strings.Repeat("x", 31)}
	for range 300 {
		name := ""
		for range 1 + r.IntN(5) {
			name += pieces[r.IntN(len(pieces))]
		}
		f.Add(name)
	}
	f.Fuzz(func(t *testing.T, name string) {
		labelsOf(name)
		var wire []byte
		for label := range strings.SplitSeq(name, ".") {
			if len(label) == 0 || len(label) > 63 || len(name) > 240 {
				return
			}
			wire = append(append(wire, byte(len(label))), label...)
		}
		qname, _, err := dns.UnpackDomainName(append(wire, 0), 0)
		if err != nil {
			t.Fatal(err)
		}
		idx := newNameIndex()
		idx.applyChange(name, "key", false)
		for _, qname := range []string{qname, strings.ToUpper(qname), sanitize(name) + "."} {
			if m := idx.find(strings.Join(labelsOf(qname), ".")); !slices.Equal(m.names, []string{name}) {
				t.Errorf("%q finds %q, not %q", qname, m.names, name)
			}
		}
		idx.applyChange(name, "key", true)
		if len(idx.keys)+len(idx.spellings)+len(idx.parents) > 0 {
			t.Errorf("%q leaves %v, %v", name, idx.spellings, idx.parents)
		}
	})
}

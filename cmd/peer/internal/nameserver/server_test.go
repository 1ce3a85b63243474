package nameserver

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"syscall"
	"testing"

	"github.com/miekg/dns"

	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

func TestRefused(t *testing.T) {
	t.Parallel()
	c := serve(t, nodetest.New(t))
	c.expect("peer", dns.TypeNS, "NOERROR 7f000001.addr.peer.")
	for _, name := range []string{".", "example.org", "appeer", "web.service.peer.example.org", `web.service\.peer`, "1.0.0.127.in-addr.arpa"} {
		if r := c.exchange("udp", question(name, dns.TypeA)); text(r) != "REFUSED" || r.RecursionAvailable || len(r.Ns)+len(r.Extra) > 0 {
			t.Errorf("%s: %v", name, r)
		}
	}
	for want, change := range map[int]func(*dns.Msg){
		dns.RcodeRefused:        func(q *dns.Msg) { q.Question[0].Qtype = dns.TypeAXFR },
		dns.RcodeNotImplemented: func(q *dns.Msg) { q.Opcode = dns.OpcodeNotify },
		dns.RcodeFormatError:    func(q *dns.Msg) { q.Question = nil },
		dns.RcodeBadVers:        func(q *dns.Msg) { q.SetEdns0(1232, false).IsEdns0().SetVersion(1) },
	} {
		q := question("peer", dns.TypeSOA)
		change(q)
		if c.exchange("tcp", q).Rcode != want {
			t.Errorf("%v: %v", q, c.exchange("tcp", q))
		}
	}
}

// A response that exceeds the client's UDP size is truncated, and is complete over TCP.
func TestLargeAnswers(t *testing.T) {
	t.Parallel()
	n := nodetest.New(t)
	c := serve(t, n)
	const many = 40
	for i := range many {
		register(t, n, recipes.Instance{Service: "web", Addr: fmt.Sprintf("10.0.0.%d:80", i+1)})
	}
	resolver := resolverAt(c.Addr().String())
	c.eventually(func() error {
		ips, err := resolver.LookupHost(t.Context(), "web.service.peer.")
		_, srvs, serr := resolver.LookupSRV(t.Context(), "web", "tcp", "service.peer.")
		if len(ips) != many || len(srvs) != many {
			return fmt.Errorf("%d addresses and %d SRV records: %v, %v", len(ips), len(srvs), err, serr)
		}
		return nil
	})
	for _, q := range []*dns.Msg{question("web.service.peer", dns.TypeA), question("web.service.peer", dns.TypeSRV).SetEdns0(512, true)} {
		r := c.exchange("udp", q)
		r.Compress = true
		if !r.Truncated || r.Len() > 512 || len(r.Answer) == 0 {
			t.Errorf("%d bytes by UDP: %v", r.Len(), r)
		}
		if r := c.exchange("tcp", q); r.Truncated || len(r.Answer) != many {
			t.Errorf("by TCP: %v", r)
		}
	}
}

// Queries for nonexistent names are not cached. Services beyond the cache limit are still answered.
func TestBounded(t *testing.T) {
	t.Parallel()
	n := nodetest.New(t)
	c := serve(t, n)
	cl := c.zone.cluster
	numCached := func() int {
		cl.mu.Lock()
		defer cl.mu.Unlock()
		return len(cl.caches)
	}
	c.expect("none.service.peer", dns.TypeA, "NXDOMAIN")
	for i := range 200 {
		c.exchange("udp", question(fmt.Sprint("x", i, ".service.peer"), dns.TypeA))
	}
	if numCached() != 0 {
		t.Errorf("%d caches of services that do not exist", numCached())
	}
	cl.mu.Lock()
	cl.maxCaches = 2
	cl.mu.Unlock()
	for i := range 4 {
		register(t, n, recipes.Instance{Service: fmt.Sprint("s", i), Addr: "10.0.0.1:80"})
		c.expect(fmt.Sprint("s", i, ".service.peer"), dns.TypeA, "NOERROR 10.0.0.1")
	}
	if numCached() != 2 {
		t.Errorf("%d caches", numCached())
	}

	lead(t, n, "nightly", "10.0.0.2")
	c.expect("nightly.leader.peer", dns.TypeA, "NOERROR 10.0.0.2")
	for range maxQuorumReads {
		cl.reads <- struct{}{}
	}
	c.expect("nightly.leader.peer", dns.TypeA, "SERVFAIL")
	c.expect("s0.service.peer", dns.TypeA, "NOERROR 10.0.0.1")
	for range maxQueries {
		c.inFlight <- struct{}{}
	}
	c.expect("s0.service.peer", dns.TypeA, "SERVFAIL")
}

func TestPortInUse(t *testing.T) {
	t.Parallel()
	c := serve(t, nodetest.New(t))
	c.eventually(func() error {
		if !IsServing(t.Context(), c.Addr()) {
			return errors.New("the server is not known as one")
		}
		return nil
	})
	udp, tcp, err := openPorts(anyPort)
	if err != nil {
		t.Fatal(err)
	}
	defer udp.Close()
	tcp.Close() // a port that is taken for UDP alone is taken
	taken := udp.LocalAddr().(*net.UDPAddr).AddrPort()
	if err := Check(taken); !errors.Is(err, syscall.EADDRINUSE) || !strings.Contains(err.Error(), "give another port") {
		t.Errorf("%s: %v", taken, err)
	}
}

func TestIPv6Port(t *testing.T) {
	t.Parallel()
	addr := netip.AddrPortFrom(netip.IPv6Loopback(), 0)
	if err := Check(addr); err != nil {
		t.Skip(err)
	}
	s, err := Start(nodetest.New(t), Config{Addr: addr})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	client{t, s}.expect("none.service.peer", dns.TypeA, "NXDOMAIN")
}

func TestParseAddr(t *testing.T) {
	for text, want := range map[string]string{
		"127.0.0.1:8600": "127.0.0.1:8600", "[::1]:53": "[::1]:53", "localhost:1": "127.0.0.1:1", "8601": "127.0.0.1:8601",
		"10.0.0.1": "10.0.0.1:8600", "::1": "[::1]:8600", "[::1]": "[::1]:8600", ":8600": "[::]:8600", "0.0.0.0:8600": "0.0.0.0:8600",
		"": "", "true": "", "off": "", "box1:53": "", "127.0.0.1:": "", "127.0.0.1:65536": "",
		"127.0.0.1:-1": "", "127.0.0.1#8600": "", "udp://127.0.0.1:53": "", "224.0.0.251:5353": "",
	} {
		if got, err := ParseAddr(text); (err != nil) != (want == "") || (err == nil && got.String() != want) {
			t.Errorf("%q: %v, %v; want %q", text, got, err, want)
		}
	}
}

// Any message gets an answer that can be sent, and that fits into a datagram.
func FuzzReply(f *testing.F) {
	s, err := Start(nodetest.New(f), Config{Addr: anyPort}) // no instance has a host name, so nothing is looked up
	if err != nil {
		f.Fatal(err)
	}
	f.Cleanup(s.Close)
	for _, name := range []string{
		".", "peer", "_a._tcp.service.peer", `\000\.\\.leader.peer`, "0a000001.addr.peer",
		strings.Repeat(strings.Repeat("x", 59)+".", 4) + "service.peer",
	} {
		b, err := question(name, dns.TypeANY).SetEdns0(4096, true).Pack()
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
		f.Add(b[:12])
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var q dns.Msg
		if q.Unpack(b) != nil {
			return
		}
		if out, err := s.reply(&q, querier{addr: loopback, udp: true, maxSize: 512}).Pack(); err != nil || len(out) > 512 {
			t.Errorf("%v: %d bytes, %v", &q, len(out), err)
		}
	})
}

// Any value of a leader makes records that can be sent.
func FuzzLeaderValue(f *testing.F) {
	for _, v := range []string{"", "a:1", "http://[::1]:80/x", "[fe80::1%eth0]:1", "a..b:1", ".:1", "x://\xff", strings.Repeat("a.", 127) + "a:1"} {
		f.Add(v)
	}
	f.Fuzz(func(t *testing.T, value string) {
		if e := parseEndpoint(value); e.hasHost() {
			a := serviceRecords(dns.Question{Name: "a.leader.peer."}, []endpoint{e}, nil)
			if _, err := (&dns.Msg{Answer: a.records, Extra: a.extra}).Pack(); err != nil {
				t.Errorf("%q: %v", value, err)
			}
		}
	})
}

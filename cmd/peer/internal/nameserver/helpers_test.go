package nameserver

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/miekg/dns"
	"go.uber.org/goleak"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

func TestMain(m *testing.M) {
	testenv.Main(testenv.Parallel{M: m}, goleak.IgnoreAnyFunction("github.com/hashicorp/memberlist.(*Memberlist).probeNode"))
}

const testTimeout = 45 * time.Second // for what takes a moment on an idle machine

var anyPort = netip.AddrPortFrom(loopback, 0)

// A client queries one server over loopback.
type client struct {
	t *testing.T
	*Server
}

// serve starts a server for n. The resolver for its host names knows box1.example and no other
// name, and fails for broken.example.
func serve(t *testing.T, n Node) client {
	t.Helper()
	var upstream sync.WaitGroup
	udp, tcp, err := openPorts(anyPort)
	if err != nil {
		t.Fatal(err)
	}
	tcp.Close()
	started := make(chan struct{})
	d := &dns.Server{PacketConn: udp, NotifyStartedFunc: func() { close(started) }, Handler: dns.HandlerFunc(func(w dns.ResponseWriter, r *dns.Msg) {
		m, q := new(dns.Msg).SetRcode(r, dns.RcodeNameError), r.Question[0]
		switch m.RecursionAvailable = true; {
		case q.Name == "box1.example.":
			m.Rcode, m.Answer = dns.RcodeSuccess, addressRecords(q, []netip.Addr{netip.MustParseAddr("192.0.2.7"), netip.MustParseAddr("2001:db8::7")})
		case strings.HasPrefix(q.Name, "broken.example."):
			m.Rcode = dns.RcodeServerFailure
		}
		w.WriteMsg(m)
	})}
	upstream.Go(func() { d.ActivateAndServe() })
	<-started
	t.Cleanup(func() { d.Shutdown(); upstream.Wait() })
	s, err := Start(n, Config{Addr: anyPort, Resolver: resolverAt(udp.LocalAddr().String())})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	return client{t, s}
}

// resolverAt is Go's own resolver, which sends all its questions to addr.
func resolverAt(addr string) *net.Resolver {
	return &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, addr)
	}}
}

func question(name string, kind uint16) *dns.Msg {
	return new(dns.Msg).SetQuestion(dns.Fqdn(name), kind)
}

func (c client) exchange(network string, q *dns.Msg) *dns.Msg {
	c.t.Helper()
	r, _, err := (&dns.Client{Net: network, Timeout: testTimeout}).Exchange(q, c.Addr().String())
	if err != nil {
		c.t.Fatalf("%v: %v", q.Question, err)
	}
	return r
}

// text is the code of an answer, and the data of its records, sorted.
func text(r *dns.Msg) string {
	var data []string
	for _, rr := range r.Answer {
		data = append(data, strings.TrimPrefix(rr.String(), rr.Header().String()))
	}
	slices.Sort(data)
	return strings.TrimSpace(dns.RcodeToString[r.Rcode] + " " + strings.Join(data, ", "))
}

// expect waits until the answer is want. It checks what all answers have in common.
func (c client) expect(name string, kind uint16, want string) *dns.Msg {
	c.t.Helper()
	var r *dns.Msg
	c.eventually(func() error {
		r = c.exchange("udp", question(name, kind).SetEdns0(1232, false))
		if text(r) != want {
			return fmt.Errorf("%s %s: %s, want %s", name, dns.TypeToString[kind], text(r), want)
		}
		return nil
	})
	authoritative := r.Rcode == dns.RcodeSuccess || r.Rcode == dns.RcodeNameError
	if r.RecursionAvailable || r.Authoritative != authoritative || r.IsEdns0() == nil || (len(r.Ns) == 1) != (authoritative && len(r.Answer) == 0) {
		c.t.Errorf("flags, EDNS or SOA of %v", r)
	}
	for _, rr := range slices.Concat(r.Answer, r.Ns) {
		if soa, is := rr.(*dns.SOA); rr.Header().Ttl != 1 || (is && soa.Minttl != 1) {
			c.t.Errorf("the TTL of %v", rr)
		}
	}
	return r
}

func (c client) eventually(ok func() error) {
	c.t.Helper()
	for end := time.Now().Add(testTimeout); ; time.Sleep(10 * time.Millisecond) {
		err := ok()
		if err == nil {
			return
		}
		if time.Now().After(end) {
			c.t.Fatal(err)
		}
	}
}

func extendedError(r *dns.Msg) string {
	for _, o := range r.IsEdns0().Option {
		return o.String()
	}
	return ""
}

// register and lead use a TTL long enough that no lease expires on a busy machine.
func register(t *testing.T, n *node.Node, in recipes.Instance) *recipes.Registration {
	t.Helper()
	r, err := n.Register(t.Context(), in, recipes.RegisterOptions{TTL: 10 * testTimeout})
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func lead(t *testing.T, n *node.Node, name, value string) *recipes.Leadership {
	t.Helper()
	l, err := n.Election(name, recipes.ElectionOptions{TTL: 10 * testTimeout}).Campaign(t.Context(), value)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

package nodetest

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync"
	"testing"

	"github.com/quorate/quorate/node"
)

// ClusterByName is [Cluster] with host names in Join: n1.test, n2.test and so on, for n of 2 or more.
// A resolver in this process answers for them, so DNS is never asked. Name and Listen are always set
// by ClusterByName.
//
// Each node has a loopback address of its own. Where only 127.0.0.1 can be used, as on macOS, the
// test is skipped.
func ClusterByName(t testing.TB, n int, cfg ...node.Config) *Machines {
	t.Helper()
	l, err := net.Listen("tcp", netip.AddrPortFrom(firstHost, 0).String())
	if err != nil {
		t.Skipf("this system has no further loopback addresses: %v", err)
	}
	l.Close()
	return newCluster(t, n, &resolver{last: firstHost, hosts: map[string]netip.Addr{}}, cfg)
}

// SilenceDNS sets whether the resolver of a [ClusterByName] leaves all queries unanswered from now on.
func (m *Machines) SilenceDNS(silent bool) {
	m.t.Helper()
	if m.dns == nil {
		m.t.Fatal("this cluster has no names: make it with ClusterByName")
	}
	m.dns.mu.Lock()
	defer m.dns.mu.Unlock()
	m.dns.silent = silent
}

// firstHost is the base address: the machines get the addresses after it.
var firstHost = netip.AddrFrom4([4]byte{127, 77, 0, 0})

// resolver is the DNS of a ClusterByName.
type resolver struct {
	block int // the first port, the same on all machines

	mu     sync.Mutex
	hosts  map[string]netip.Addr // by the node's name
	last   netip.Addr            // the last address that a machine got
	silent bool
}

// initJoinList returns the join list of n machines whose ports begin at block.
func (r *resolver) initJoinList(n, block int) (join []string) {
	r.block = block
	for i := range n {
		join = append(join, fmt.Sprintf("n%d.test", i+1))
	}
	return join
}

// assign gives the machine a new address, and returns the address.
func (r *resolver) assign(name string) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.last = r.last.Next()
	r.hosts[name] = r.last
	return r.last.String()
}

func (r *resolver) resolve(ctx context.Context, host string) ([]netip.Addr, error) {
	r.mu.Lock()
	addr, known := r.hosts[strings.TrimSuffix(host, ".test")]
	silent := r.silent
	r.mu.Unlock()
	switch {
	case silent:
		<-ctx.Done()
		return nil, &net.DNSError{Err: "i/o timeout", Name: host, IsTimeout: true}
	case !known:
		return nil, &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}
	}
	return []netip.Addr{addr}, nil
}

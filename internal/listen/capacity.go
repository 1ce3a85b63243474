package listen

import (
	"net"
	"net/netip"
	"sync"
)

// Capacity limits how many connections unauthenticated callers have open at one port, in all and from one address.
type Capacity struct {
	Total   int // connections at a time
	PerHost int // so that one host cannot take them all

	mu    sync.Mutex
	taken int
	hosts map[netip.Addr]int
}

// Take gives conn a permit until release, which is idempotent. If there is none, the caller must close conn.
func (p *Capacity) Take(c net.Conn) (leave func(), ok bool) {
	host := hostOf(c)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.taken >= p.Total || p.hosts[host] >= p.PerHost {
		return nil, false
	}
	if p.hosts == nil {
		p.hosts = map[netip.Addr]int{}
	}
	p.taken++
	p.hosts[host]++
	return sync.OnceFunc(func() { p.leave(host) }), true
}

func (p *Capacity) leave(host netip.Addr) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.taken--
	p.hosts[host]--
	if p.hosts[host] == 0 {
		delete(p.hosts, host)
	}
}

func hostOf(c net.Conn) netip.Addr {
	if a, ok := c.RemoteAddr().(*net.TCPAddr); ok {
		return a.AddrPort().Addr().Unmap()
	}
	return netip.Addr{}
}

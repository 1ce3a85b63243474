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
func (c *Capacity) Take(conn net.Conn) (release func(), ok bool) {
	host := hostOf(conn)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.taken >= c.Total || c.hosts[host] >= c.PerHost {
		return nil, false
	}
	if c.hosts == nil {
		c.hosts = map[netip.Addr]int{}
	}
	c.taken++
	c.hosts[host]++
	return sync.OnceFunc(func() { c.release(host) }), true
}

func (c *Capacity) release(host netip.Addr) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.taken--
	c.hosts[host]--
	if c.hosts[host] == 0 {
		delete(c.hosts, host)
	}
}

func hostOf(c net.Conn) netip.Addr {
	if a, ok := c.RemoteAddr().(*net.TCPAddr); ok {
		return a.AddrPort().Addr().Unmap()
	}
	return netip.Addr{}
}

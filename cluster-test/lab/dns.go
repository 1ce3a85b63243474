//go:build linux

package main

import (
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/net/dns/dnsmessage"
)

// domain is the search domain of all machines.
const domain = "acme.test"

// A server is the DNS of the machines. Like that of a cluster, it may keep its answers for a while.
type server struct {
	conn net.PacketConn
	done chan struct{}

	mu     sync.Mutex
	zone   map[string][]netip.Addr // by the name without the domain
	keep   time.Duration
	cache  map[string]cached
	silent bool
}

type cached struct {
	addrs []netip.Addr
	until time.Time
}

func serve(at string) (*server, error) {
	conn, err := net.ListenPacket("udp", at)
	if err != nil {
		return nil, err
	}
	s := &server{conn: conn, done: make(chan struct{})}
	s.reset(0)
	go s.run()
	return s, nil
}

func (s *server) close() {
	s.conn.Close()
	<-s.done
}

// reset forgets all names. From then on answers are kept that long, also "no such name".
func (s *server) reset(keep time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.zone = map[string][]netip.Addr{}
	s.cache = map[string]cached{}
	s.keep = keep
	s.silent = false
}

// set gives a name these addresses, or none.
func (s *server) set(name string, addrs ...netip.Addr) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.zone[name] = slices.Clone(addrs)
}

// swallow makes the server answer nothing more.
func (s *server) swallow() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.silent = true
}

func (s *server) lookUp(name string) (addrs []netip.Addr, silent bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.cache[name]
	if !time.Now().Before(c.until) {
		c = cached{until: time.Now().Add(s.keep)}
		if host, ours := strings.CutSuffix(name, "."+domain+"."); ours {
			c.addrs = s.zone[host]
		}
		s.cache[name] = c
	}
	return c.addrs, s.silent
}

func (s *server) run() {
	defer close(s.done)
	for b := make([]byte, 1500); ; {
		n, from, err := s.conn.ReadFrom(b)
		if err != nil {
			return // closed
		}
		var m dnsmessage.Message
		if m.Unpack(b[:n]) != nil || len(m.Questions) != 1 {
			continue
		}
		q := m.Questions[0]
		addrs, silent := s.lookUp(strings.ToLower(q.Name.String()))
		m.Response = true
		m.Authoritative = true
		m.RecursionAvailable = true
		m.Additionals = nil
		if len(addrs) == 0 {
			m.RCode = dnsmessage.RCodeNameError
		}
		for _, a := range addrs {
			if q.Type == dnsmessage.TypeA {
				m.Answers = append(m.Answers, dnsmessage.Resource{Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class}, Body: &dnsmessage.AResource{A: a.As4()}})
			}
		}
		if out, err := m.Pack(); err == nil && !silent {
			s.conn.WriteTo(out, from) // a lost answer is asked for again
		}
	}
}

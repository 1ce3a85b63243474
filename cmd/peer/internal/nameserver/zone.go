package nameserver

import (
	"context"
	"encoding/hex"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync"

	"github.com/miekg/dns"
)

const (
	origin  = "peer."
	mailbox = "quorate." + origin
	ttl     = 1 // seconds, also for negative answers

	// The key prefixes of services and elections. They are part of the stored format and never change.
	serviceKeys  = "/quorate/v1/svc/"
	electionKeys = "/quorate/v1/election/"
)

// An answer is the content of a DNS message. The zero value says that the name exists, and has
// no records of that type.
type answer struct {
	code    int
	records []dns.RR
	extra   []dns.RR
	needed  int            // how many of the first extra records the asker cannot do without
	cut     bool           // records were left out, since they do not fit
	note    *dns.EDNS0_EDE // an explanation for humans; dig shows it
}

var noName = answer{code: dns.RcodeNameError}

const longestNote = 150 // in bytes; such a note fits into a datagram together with any question

func cannotKnow(why string) answer {
	why = strings.ToValidUTF8(why[:min(len(why), longestNote)], "")
	return answer{code: dns.RcodeServerFailure, note: &dns.EDNS0_EDE{InfoCode: dns.ExtendedErrorCodeOther, ExtraText: why}}
}

const (
	noMajority = "no quorum; see peer status"
	staleNote  = "the last known instances"
)

// A zone answers questions.
type zone struct {
	self                netip.Addr // the address of this name server
	services, elections *names
	cluster             *cluster
	hosts               *hosts
	facing              func(netip.Addr) netip.Addr
}

// newZone returns a zone that works until ctx ends. The zone's goroutines are added to running.
func newZone(ctx context.Context, n Node, self netip.Addr, r *net.Resolver, running *sync.WaitGroup) *zone {
	z := &zone{self: self, services: newNames(), elections: newNames(), cluster: newCluster(n), hosts: newHosts(ctx, r, running), facing: facing}
	running.Go(func() { z.services.follow(ctx, n.Recipes(), serviceKeys) })
	running.Go(func() { z.elections.follow(ctx, n.Recipes(), electionKeys) })
	return z
}

func (z *zone) answer(ctx context.Context, q dns.Question, from asker) answer {
	labels := labelsOf(q.Name)
	n := len(labels)
	if n == 0 || labels[n-1]+"." != origin {
		return answer{code: dns.RcodeRefused, note: &dns.EDNS0_EDE{InfoCode: dns.ExtendedErrorCodeNotAuthoritative, ExtraText: "only names that end in .peer are answered"}}
	}
	if (q.Qclass != dns.ClassINET && q.Qclass != dns.ClassANY) || q.Qtype == dns.TypeAXFR || q.Qtype == dns.TypeIXFR {
		return answer{code: dns.RcodeRefused}
	}
	if n == 1 {
		return z.apex(q)
	}
	asked := strings.Join(labels[:n-2], ".")
	switch kind := labels[n-2]; {
	case kind != "service" && kind != "leader" && kind != "addr":
		return noName
	case n == 2:
		return answer{}
	case kind == "service":
		return z.named(ctx, q, from, z.services, asked, z.cluster.service)
	case kind == "leader":
		return z.named(ctx, q, from, z.elections, asked, z.cluster.leader)
	}
	b, err := hex.DecodeString(asked)
	ip, ok := netip.AddrFromSlice(b)
	if err != nil || !ok {
		return noName
	}
	return answer{records: addressRecords(q, []netip.Addr{ip})}
}

// labelsOf returns the labels of a domain name, unescaped and in lower case. It converts the name
// to the wire format first, because the text form of a name escapes some bytes.
func labelsOf(name string) (labels []string) {
	var wire [256]byte
	if _, err := dns.PackDomainName(name, wire[:], 0, nil, false); err != nil {
		return nil
	}
	for at := 0; at < len(wire) && wire[at] != 0; at += 1 + int(wire[at]) {
		labels = append(labels, lower(string(wire[at+1:][:wire[at]])))
	}
	return labels
}

func (z *zone) apex(q dns.Question) answer {
	switch q.Qtype {
	case dns.TypeSOA, dns.TypeANY:
		return answer{records: []dns.RR{z.soa()}}
	case dns.TypeNS:
		return answer{records: []dns.RR{&dns.NS{Hdr: header(q.Name, dns.TypeNS), Ns: nameOf(z.self)}}}
	}
	return answer{}
}

func (z *zone) soa() dns.RR {
	return &dns.SOA{Hdr: header(origin, dns.TypeSOA), Ns: nameOf(z.self), Mbox: mailbox, Serial: 1, Refresh: 3600, Retry: 600, Expire: 86400, Minttl: ttl}
}

// A lookup reads a service or an election from the cluster. asked is the name in the query. name is
// the matching name in the store, or "" if none matches.
type lookup func(ctx context.Context, asked, name string) found

// named answers for a service or an election.
func (z *zone) named(ctx context.Context, q dns.Question, from asker, ns *names, asked string, look lookup) answer {
	m := ns.find(asked)
	if len(m.names) == 0 && !m.parent {
		if asked == "_tcp" || asked == "_udp" {
			return answer{}
		}
		if name, ok := withoutProtocol(asked); ok {
			asked, m = name, ns.find(name)
		}
	}
	name := ""
	switch {
	case len(m.names) > 1:
		return cannotKnow(fmt.Sprintf("DNS cannot tell %.40q from %.40q; rename one", m.names[0], m.names[1]))
	case len(m.names) == 1:
		name = m.names[0]
	}
	f := look(ctx, asked, name)
	f.stale = f.stale || z.cluster.cutOff()
	switch {
	case f.err != nil:
		return cannotKnow(f.err.Error())
	case len(f.all) > 0:
	case f.stale || (!f.exists && !m.current):
		return cannotKnow(noMajority)
	case f.exists || m.parent: // NXDOMAIN would also deny that names below this one exist
		return answer{}
	default:
		return noName
	}
	a := z.records(ctx, q, from, f.table)
	if f.stale && a.code == dns.RcodeSuccess {
		a.note = &dns.EDNS0_EDE{InfoCode: dns.ExtendedErrorCodeStaleAnswer, ExtraText: staleNote}
	}
	return a
}

// withoutProtocol returns web for _web._tcp. Libraries use the latter form when they ask for SRV
// records.
func withoutProtocol(asked string) (name string, ok bool) {
	for _, protocol := range []string{"._tcp", "._udp"} {
		if name, ok := strings.CutSuffix(asked, protocol); ok {
			return strings.CutPrefix(name, "_")
		}
	}
	return "", false
}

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
	code          int
	records       []dns.RR
	extra         []dns.RR
	requiredExtra int            // how many of the first extra records the querier cannot do without
	truncated     bool           // records were left out, since they do not fit
	note          *dns.EDNS0_EDE // an explanation for humans; dig shows it
}

var nxDomain = answer{code: dns.RcodeNameError}

const maxNoteLen = 150 // in bytes; such a note fits into a datagram together with any question

func serverFailure(why string) answer {
	why = strings.ToValidUTF8(why[:min(len(why), maxNoteLen)], "")
	return answer{code: dns.RcodeServerFailure, note: &dns.EDNS0_EDE{InfoCode: dns.ExtendedErrorCodeOther, ExtraText: why}}
}

const (
	noQuorumNote = "no quorum; see peer status"
	staleNote    = "the last known instances"
)

// A zone answers questions.
type zone struct {
	self                netip.Addr // the address of this name server
	services, elections *nameIndex
	cluster             *cluster
	hosts               *hostCache
	sourceAddrFor       func(netip.Addr) netip.Addr
}

// newZone returns a zone that works until ctx ends. The zone's goroutines are added to running.
func newZone(ctx context.Context, n Node, self netip.Addr, r *net.Resolver, running *sync.WaitGroup) *zone {
	z := &zone{
		self:          self,
		services:      newNameIndex(),
		elections:     newNameIndex(),
		cluster:       newCluster(n),
		hosts:         newHostCache(ctx, r, running),
		sourceAddrFor: sourceAddrFor,
	}
	running.Go(func() { z.services.watch(ctx, n.Recipes(), serviceKeys) })
	running.Go(func() { z.elections.watch(ctx, n.Recipes(), electionKeys) })
	return z
}

func (z *zone) answer(ctx context.Context, q dns.Question, from querier) answer {
	labels := labelsOf(q.Name)
	n := len(labels)
	if n == 0 || labels[n-1]+"." != origin {
		return answer{
			code: dns.RcodeRefused,
			note: &dns.EDNS0_EDE{InfoCode: dns.ExtendedErrorCodeNotAuthoritative, ExtraText: "only names that end in .peer are answered"},
		}
	}
	supportedClass := q.Qclass == dns.ClassINET || q.Qclass == dns.ClassANY
	zoneTransfer := q.Qtype == dns.TypeAXFR || q.Qtype == dns.TypeIXFR
	if !supportedClass || zoneTransfer {
		return answer{code: dns.RcodeRefused}
	}
	if n == 1 {
		return z.answerForApex(q)
	}
	qname := strings.Join(labels[:n-2], ".")
	switch kind := labels[n-2]; {
	case kind != "service" && kind != "leader" && kind != "addr":
		return nxDomain
	case n == 2:
		return answer{}
	case kind == "service":
		return z.answerForName(ctx, q, from, z.services, qname, z.cluster.lookupService)
	case kind == "leader":
		return z.answerForName(ctx, q, from, z.elections, qname, z.cluster.lookupLeader)
	}
	b, err := hex.DecodeString(qname)
	ip, ok := netip.AddrFromSlice(b)
	if err != nil || !ok {
		return nxDomain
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
		labels = append(labels, lowerASCII(string(wire[at+1:][:wire[at]])))
	}
	return labels
}

func (z *zone) answerForApex(q dns.Question) answer {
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

// A lookupFunc reads a service or an election from the cluster. qname is the name in the query. name is
// the matching name in the store, or "" if none matches.
type lookupFunc func(ctx context.Context, asked, name string) lookupResult

// answerForName answers for a service or an election.
func (z *zone) answerForName(ctx context.Context, q dns.Question, from querier, idx *nameIndex, qname string, lookup lookupFunc) answer {
	m := idx.find(qname)
	if len(m.names) == 0 && !m.parent {
		if qname == "_tcp" || qname == "_udp" {
			return answer{}
		}
		if name, ok := withoutProtocol(qname); ok {
			qname, m = name, idx.find(name)
		}
	}
	name := ""
	switch {
	case len(m.names) > 1:
		return serverFailure(fmt.Sprintf("DNS cannot tell %.40q from %.40q; rename one", m.names[0], m.names[1]))
	case len(m.names) == 1:
		name = m.names[0]
	}
	res := lookup(ctx, qname, name)
	res.stale = res.stale || z.cluster.isPartitioned()
	switch {
	case res.err != nil:
		return serverFailure(res.err.Error())
	case len(res.all) > 0:
	case res.stale || (!res.exists && !m.current):
		return serverFailure(noQuorumNote)
	case res.exists || m.parent: // NXDOMAIN would also deny that names below this one exist
		return answer{}
	default:
		return nxDomain
	}
	a := z.answerFromTable(ctx, q, from, res.table)
	if res.stale && a.code == dns.RcodeSuccess {
		a.note = &dns.EDNS0_EDE{InfoCode: dns.ExtendedErrorCodeStaleAnswer, ExtraText: staleNote}
	}
	return a
}

// withoutProtocol returns web for _web._tcp. Libraries use the latter form when they ask for SRV
// records.
func withoutProtocol(qname string) (name string, ok bool) {
	for _, protocol := range []string{"._tcp", "._udp"} {
		if name, ok := strings.CutSuffix(qname, protocol); ok {
			return strings.CutPrefix(name, "_")
		}
	}
	return "", false
}

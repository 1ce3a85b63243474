package nameserver

import (
	"cmp"
	"context"
	"encoding/hex"
	"hash/fnv"
	"math"
	"net/netip"
	"slices"
	"sort"

	"github.com/miekg/dns"
)

const (
	// maxRecords is the maximum number of endpoints in one answer. That many endpoints fit into a DNS
	// message over TCP.
	maxRecords = 500

	minRecordSize = 16 // bytes of an A record in a message

	// A name can be compressed only if its first use is within this many bytes. systemd-resolved 252 drops an
	// answer that repeats a later name, so a longer answer has no addresses beside its SRV records.
	maxCompressionOffset = 1<<14 - 1
)

// answerFromTable answers q from the table t, which must not be empty.
func (z *zone) answerFromTable(ctx context.Context, q dns.Question, from querier, t table) answer {
	switch q.Qtype {
	case dns.TypeSRV:
		n := maxRecords
		if len(t.ports) > n { // the selection is random anyway
			n = from.sampleSize()
		}
		return z.serviceAnswer(ctx, q, from, weightedSample(t.ports, n))
	case dns.TypeA, dns.TypeAAAA, dns.TypeANY:
		return z.addressAnswer(ctx, q, from, t)
	}
	return answer{}
}

// sampleSize returns how many endpoints to sample: more than fit, so that the answer is still marked as truncated.
func (q querier) sampleSize() int { return min(maxRecords, 2*q.maxSize/minRecordSize) }

func (z *zone) addressAnswer(ctx context.Context, q dns.Question, from querier, t table) answer {
	n := maxRecords
	if !t.hasHostNames {
		n = from.sampleSize()
	}
	es := weightedSample(t.hosts(q.Qtype), n)
	named, complete := z.hosts.addresses(ctx, es, hostMaxWait)
	view := z.viewFor(from)
	var ips []netip.Addr
	hidden := false
	for _, e := range es {
		for _, ip := range e.addresses(named) {
			if translated, ok := view.translate(e, ip); ok {
				ips = append(ips, translated)
			} else {
				hidden = true
			}
		}
	}
	a := answer{records: addressRecords(q, ips)}
	switch {
	case len(a.records) > 0:
	case hidden:
		a.note = &dns.EDNS0_EDE{
			InfoCode:  dns.ExtendedErrorCodeOther,
			ExtraText: "the instances are registered with loopback addresses, which only this machine reaches",
		}
	case !complete && len(ips) == 0 && len(t.hosts(q.Qtype)) == len(t.all):
		// If the service has addresses of the other type, the answer is empty instead. musl and nginx
		// ask for both types, and use neither if one query fails.
		return serverFailure("this node's resolver does not answer for the host names of the instances")
	}
	return a
}

// addressRecords returns a record for each distinct address that has the queried type.
func addressRecords(q dns.Question, ips []netip.Addr) (rs []dns.RR) {
	seen := make(map[netip.Addr]bool, len(ips))
	for _, ip := range ips {
		if seen[ip] || len(rs) == maxRecords {
			continue
		}
		seen[ip] = true
		if r := addressRecord(q.Name, ip); q.Qtype == r.Header().Rrtype || q.Qtype == dns.TypeANY {
			rs = append(rs, r)
		}
	}
	return rs
}

func addressRecord(name string, ip netip.Addr) dns.RR {
	if ip.Is4() {
		return &dns.A{Hdr: header(name, dns.TypeA), A: ip.AsSlice()}
	}
	return &dns.AAAA{Hdr: header(name, dns.TypeAAAA), AAAA: ip.AsSlice()}
}

// serviceAnswer returns SRV records, with the addresses of their targets. The addresses of host names must fit too.
// Otherwise HAProxy would ask this server for them, and this server answers only for its own zone.
func (z *zone) serviceAnswer(ctx context.Context, q dns.Question, from querier, es []endpoint) answer {
	view := z.viewFor(from)
	named, _ := z.hosts.addresses(ctx, es, targetMaxWait)
	reached := es[:0]
	targets := map[string][]netip.Addr{}
	for _, e := range es {
		if e.host == "" {
			var ok bool
			if e.ip, ok = view.translate(e, e.ip); !ok {
				continue
			}
		} else if targets[e.host] == nil {
			for _, ip := range named[e.host] {
				if ip, ok := view.translate(e, ip); ok {
					targets[e.host] = append(targets[e.host], ip)
				}
			}
		}
		reached = append(reached, e)
	}
	es = reached
	if !from.udp {
		a := serviceRecords(q, es, targets)
		if !(answer{records: a.records}).fits(q, maxCompressionOffset) {
			a.extra, a.requiredExtra = nil, 0
		}
		return a
	}
	if len(es)*minRecordSize < from.maxSize {
		if a := serviceRecords(q, es, targets); a.fits(q, from.maxSize) {
			return a
		}
	}
	// HAProxy uses a truncated answer as it is, and drops the servers that it misses. So each querier
	// gets the same instances each time.
	for i := range es {
		es[i].rank = rank(from.addr, es[i])
	}
	slices.SortFunc(es, func(x, y endpoint) int { return cmp.Compare(x.rank, y.rank) })
	n := sort.Search(min(len(es), from.maxSize/minRecordSize), func(n int) bool { return !serviceRecords(q, es[:n+1], targets).fits(q, from.maxSize) })
	a := serviceRecords(q, weightedSample(es[:n], maxRecords), targets)
	a.truncated = true
	return a
}

func rank(from netip.Addr, e endpoint) uint64 {
	h := fnv.New64a()
	h.Write(slices.Concat(e.ip.AsSlice(), []byte(e.host), []byte{byte(e.port >> 8), byte(e.port)}, from.AsSlice()))
	return h.Sum64()
}

// fits reports whether a message with the answer's required records has at most maxSize bytes. It reserves space for
// EDNS with the note on a stale answer.
func (a answer) fits(q dns.Question, maxSize int) bool {
	const edns = 17 + len(staleNote)
	m := dns.Msg{Compress: true, Question: []dns.Question{q}, Answer: a.records, Extra: a.extra[:a.requiredExtra]}
	return m.Len()+edns <= maxSize
}

// serviceRecords returns SRV records, and the addresses of their targets. targets holds the addresses of host names.
func serviceRecords(q dns.Question, es []endpoint, targets map[string][]netip.Addr) (a answer) {
	// An SRV weight has 16 bits. If a weight is larger, all weights are scaled down proportionally.
	scale := 1.0
	for _, e := range es {
		scale = min(scale, math.MaxUint16/float64(e.weight))
	}
	named := make(map[string]bool, len(es))
	var optional []dns.RR
	for _, e := range es {
		r := &dns.SRV{
			Hdr:      header(q.Name, dns.TypeSRV),
			Priority: 1,
			Weight:   uint16(max(1, math.Round(float64(e.weight)*scale))),
			Port:     e.port,
			Target:   dns.Fqdn(e.host),
		}
		if e.ip.IsValid() {
			r.Target = nameOf(e.ip)
		}
		a.records = append(a.records, r)
		if named[r.Target] {
			continue
		}
		named[r.Target] = true
		if e.ip.IsValid() {
			optional = append(optional, addressRecord(r.Target, e.ip))
		} else {
			a.extra = append(a.extra, addressRecords(dns.Question{Name: r.Target, Qtype: dns.TypeANY}, targets[e.host])...)
		}
	}
	a.requiredExtra = len(a.extra)
	a.extra = append(a.extra, optional...)
	return a
}

// nameOf returns a name for an address, since the target of an SRV record must be a name.
func nameOf(ip netip.Addr) string { return hex.EncodeToString(ip.AsSlice()) + ".addr." + origin }

func header(name string, kind uint16) dns.RR_Header {
	return dns.RR_Header{Name: name, Rrtype: kind, Class: dns.ClassINET, Ttl: ttl}
}

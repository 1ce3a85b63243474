package nameserver

import (
	"cmp"
	"context"
	"encoding/hex"
	"math"
	"math/rand/v2"
	"net/netip"
	"slices"

	"github.com/miekg/dns"
)

// mostTold is the maximum number of endpoints in one answer. That many endpoints fit into a DNS
// message over TCP.
const mostTold = 500

// records answers q with the endpoints es, which must not be empty.
func (z *zone) records(ctx context.Context, q dns.Question, es []endpoint) answer {
	switch q.Qtype {
	case dns.TypeSRV:
		return serviceRecords(q, shuffled(es))
	case dns.TypeA, dns.TypeAAAA, dns.TypeANY:
		ips, whole := z.hosts.addresses(ctx, shuffled(es))
		if rs := addressRecords(q, ips); len(rs) > 0 || whole {
			return answer{records: rs}
		}
		return cannotKnow("this node's resolver does not answer for the host names of the instances")
	}
	return answer{}
}

// shuffled returns the endpoints in a random order. An endpoint's chance to come first is
// proportional to its weight, since most programs take the first address.
func shuffled(es []endpoint) []endpoint {
	type drawn struct {
		endpoint
		lot float64
	}
	ds := make([]drawn, len(es))
	for i, e := range es {
		ds[i] = drawn{e, rand.ExpFloat64() / float64(e.weight)}
	}
	slices.SortFunc(ds, func(a, b drawn) int { return cmp.Compare(a.lot, b.lot) })
	out := make([]endpoint, len(ds))
	for i, d := range ds {
		out[i] = d.endpoint
	}
	return out
}

// addressRecords returns a record for each distinct address that has the queried type.
func addressRecords(q dns.Question, ips []netip.Addr) (rs []dns.RR) {
	told := map[netip.Addr]bool{}
	for _, ip := range ips {
		if told[ip] || len(rs) == mostTold {
			continue
		}
		told[ip] = true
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

// serviceRecords returns SRV records, and the addresses of their targets.
func serviceRecords(q dns.Question, es []endpoint) (a answer) {
	// An SRV weight has 16 bits. If a weight is larger, all weights are scaled down proportionally.
	heaviest := slices.MaxFunc(es, func(x, y endpoint) int { return cmp.Compare(x.weight, y.weight) }).weight
	scale := min(1, math.MaxUint16/float64(heaviest))
	told, named := map[endpoint]bool{}, map[netip.Addr]bool{}
	for _, e := range es {
		same := endpoint{ip: e.ip, host: e.host, port: e.port}
		if e.port == 0 || told[same] || len(a.records) == mostTold {
			continue
		}
		told[same] = true
		r := &dns.SRV{Hdr: header(q.Name, dns.TypeSRV), Priority: 1, Weight: uint16(max(1, math.Round(float64(e.weight)*scale))), Port: e.port, Target: dns.Fqdn(e.host)}
		if e.ip.IsValid() {
			if r.Target = nameOf(e.ip); !named[e.ip] {
				named[e.ip] = true
				a.extra = append(a.extra, addressRecord(r.Target, e.ip))
			}
		}
		a.records = append(a.records, r)
	}
	return a
}

// nameOf returns a name for an address, since the target of an SRV record must be a name.
func nameOf(ip netip.Addr) string { return hex.EncodeToString(ip.AsSlice()) + ".addr." + origin }

func header(name string, kind uint16) dns.RR_Header {
	return dns.RR_Header{Name: name, Rrtype: kind, Class: dns.ClassINET, Ttl: ttl}
}

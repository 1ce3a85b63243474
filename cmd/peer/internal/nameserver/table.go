package nameserver

import (
	"cmp"
	"math"
	"math/rand/v2"
	"slices"

	"github.com/miekg/dns"

	"github.com/quorate/quorate/recipes"
)

// A table has the endpoints of a service, prepared for each type of query. It is made once for each state of
// the service, and never changes.
type table struct {
	v4, v6, all  []endpoint // one for each host, with the sum of its weights; host names are in all three
	ports        []endpoint // one for each host and port
	hasHostNames bool       // some endpoint has a host name
}

func tableOf(all []recipes.Instance) table {
	es := make([]endpoint, 0, len(all))
	for _, in := range all {
		if e, ok := endpointOf(in); ok && in.Serves() {
			es = append(es, e)
		}
	}
	return newTable(es)
}

func newTable(es []endpoint) (t table) {
	hosts, ports := make(map[endpoint]int, len(es)), make(map[endpoint]bool, len(es))
	for _, e := range es {
		key := endpoint{ip: e.ip, host: e.host, port: e.port}
		if e.port != 0 && !ports[key] {
			ports[key] = true
			t.ports = append(t.ports, e)
		}
		key.port = 0
		if i, seen := hosts[key]; seen {
			t.all[i].weight += e.weight
		} else {
			hosts[key] = len(t.all)
			t.all = append(t.all, e)
		}
	}
	for _, e := range t.all {
		t.hasHostNames = t.hasHostNames || e.host != ""
		if !e.ip.Is6() {
			t.v4 = append(t.v4, e)
		}
		if !e.ip.Is4() {
			t.v6 = append(t.v6, e)
		}
	}
	return t
}

// hosts returns the endpoints that may have an address of that type.
func (t table) hosts(kind uint16) []endpoint {
	switch kind {
	case dns.TypeA:
		return t.v4
	case dns.TypeAAAA:
		return t.v6
	}
	return t.all
}

// weightedSample returns up to n of the endpoints, in a random order. An endpoint's chance to come first is
// proportional to its weight, since most programs take the first address.
func weightedSample(es []endpoint, n int) []endpoint {
	type entry struct {
		value float64
		index int
	}
	reservoir := make([]entry, 0, min(len(es), 2*n))
	keepLowest := func() {
		slices.SortFunc(reservoir, func(a, b entry) int { return cmp.Compare(a.value, b.value) })
		reservoir = reservoir[:min(len(reservoir), n)]
	}
	// Each endpoint draws an exponentially distributed key, with its weight as the rate. Once the reservoir has n keys,
	// only lower ones count. The distance to the next such key is exponential too, so most endpoints need no draw.
	highest, skip := math.Inf(1), 0.0
	for i := range es {
		weight := float64(es[i].weight)
		skip -= weight * highest
		if skip > 0 {
			continue
		}
		value := -math.Log1p(rand.Float64()*math.Expm1(-weight*highest)) / weight
		reservoir = append(reservoir, entry{value, i})
		if len(reservoir) == 2*n {
			keepLowest()
			highest = reservoir[n-1].value
		}
		skip = rand.ExpFloat64()
	}
	keepLowest()
	out := make([]endpoint, len(reservoir))
	for i, e := range reservoir {
		out[i] = es[e.index]
	}
	return out
}

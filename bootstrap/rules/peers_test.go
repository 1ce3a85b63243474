package rules_test

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/quorate/quorate/bootstrap/rules"
)

// A machine that is wiped at each start must not evict stable peers, whose rollback would then go undetected.
func TestLearnAfterManyWipes(t *testing.T) {
	at := func(i byte) netip.AddrPort { return netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, i}), 4781) }
	s := rules.NewState()
	meet := func(id string, addr netip.AddrPort) {
		a := rules.PeerStatus{ID: id, Boot: "b" + id, Starts: 7, Advertise: rules.Founder{ID: id, RPC: addr}}
		s = rules.Learn(s, []rules.Observation{{ID: id, Status: &a, Fresh: true}})
	}
	meet("00000000000000aa", at(2))
	for i := range 200 {
		meet(fmt.Sprintf("%016x", i<<8), at(3))
	}
	known := map[string]uint64{}
	for i, p := range s.Peers {
		known[p.ID] = p.Starts
		if i > 0 && s.Peers[i-1].ID >= p.ID {
			t.Errorf("%s comes before %s", s.Peers[i-1].ID, p.ID)
		}
	}
	for _, id := range []string{"00000000000000aa", fmt.Sprintf("%016x", 199<<8)} {
		if known[id] != 7 {
			t.Errorf("the counter of %s is %d", id, known[id])
		}
	}
	if len(known) > 64 {
		t.Errorf("%d nodes are known", len(known))
	}
}

// The same holds if its address changes each time: unreachable peers are evicted.
func TestLearnAfterManyAddresses(t *testing.T) {
	s := rules.NewState()
	var gone []rules.Observation
	id := ""
	for i := range 200 {
		id = fmt.Sprintf("%016x", i<<8)
		addr := netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 1, byte(i)}), 4781)
		a := rules.PeerStatus{ID: id, Boot: "b" + id, Starts: 7, Advertise: rules.Founder{ID: id, RPC: addr}}
		s = rules.Learn(s, append(gone, rules.Observation{ID: id, Status: &a, Fresh: true}))
		gone = append(gone, rules.Observation{ID: id, Status: &a, Silent: true})
	}
	if len(s.Peers) != 64 || s.Peers[63].ID != id {
		t.Errorf("%d are known, the last is %s and not %s", len(s.Peers), s.Peers[len(s.Peers)-1].ID, id)
	}
}

// A voter is recorded even beside 64 reachable proxy nodes.
func TestLearnMemberAmongProxyNodes(t *testing.T) {
	for _, asked := range []bool{true, false} {
		s := rules.NewState()
		var proxies []rules.Observation
		for i := range 64 {
			id := fmt.Sprintf("%016x", i<<8)
			a := rules.PeerStatus{
				ID:        id,
				Boot:      "b",
				Starts:    7,
				Advertise: rules.Founder{ID: id, RPC: netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 1, byte(i)}), 4781)},
			}
			proxies = append(proxies, rules.Observation{ID: id, Status: &a, Fresh: true})
		}
		s = rules.Learn(s, proxies)
		if !asked {
			proxies = nil
		}
		voter := rules.PeerStatus{
			ID:        "00000000000000aa",
			Boot:      "b",
			Starts:    9,
			Member:    rules.HashSeeds([]string{"a"}),
			Advertise: rules.Founder{ID: "00000000000000aa", RPC: netip.MustParseAddrPort("10.0.0.1:4781")},
		}
		s = rules.Learn(s, append(proxies, rules.Observation{ID: voter.ID, Status: &voter, Fresh: true}))
		known := false
		for _, p := range s.Peers {
			known = known || (p.ID == voter.ID && p.Starts == 9)
		}
		if !known || len(s.Peers) != 64 {
			t.Errorf("proxy nodes probed %v: the voter is known: %v, among %d", asked, known, len(s.Peers))
		}
	}
}

func TestOtherAddressIsStored(t *testing.T) {
	s := rules.NewState()
	for _, other := range []netip.AddrPort{netip.MustParseAddrPort("192.168.1.1:4781"), {}} {
		a := rules.PeerStatus{ID: "00000000000000aa", Boot: "b", Starts: 7, Other: other}
		text, err := json.Marshal(rules.Learn(s, []rules.Observation{{ID: a.ID, Status: &a, Fresh: true}}))
		if err != nil {
			t.Fatal(err)
		}
		s = rules.State{}
		if err := json.Unmarshal(text, &s); err != nil || s.Peers[0].Other != other {
			t.Errorf("loaded %+v, want the address %v; err = %v", s.Peers, other, err)
		}
		if strings.Contains(string(text), `"other":"192.168.1.1:4781"`) != other.IsValid() {
			t.Errorf("the file is %s", text)
		}
	}
}

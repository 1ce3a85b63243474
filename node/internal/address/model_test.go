package address

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"

	"github.com/quorate/quorate/internal/testenv"
)

// The model has three voters on two networks, and a client on one of them. The office LAN has the default route.
const (
	vpn = iota
	office
)

// A modelAddr is one of a machine's addresses. The zero value is none.
type modelAddr struct {
	network, serial uint8 // renumbering increments serial
}

type modelVoter struct {
	serial                [2]uint8
	lost, cut             [2]bool
	old                   bool // it runs version 1.3, which is no witness, and stays wherever it is reached
	current, kept, legacy modelAddr
	resolved              [3][2]uint8 // the serials that DNS has last returned, or zeros
}

type modelSite struct {
	voters  [3]modelVoter
	dnsDown bool
}

// A layout says to which networks the name of voter target leads on machine viewer.
type layout struct {
	names  func(viewer, target int) []uint8
	client uint8 // its network
}

func ownAndOthers(own, others []uint8) func(int, int) []uint8 {
	return func(viewer, target int) []uint8 {
		if viewer == target {
			return own
		}
		return others
	}
}

var layouts = map[string]layout{
	"names lead to the VPN":   {ownAndOthers([]uint8{vpn}, []uint8{vpn}), vpn},
	"names lead to the LAN":   {ownAndOthers([]uint8{office}, []uint8{office}), office},
	"Debian":                  {ownAndOthers(nil, []uint8{vpn}), vpn},
	"systemd-resolved":        {ownAndOthers([]uint8{vpn, office}, []uint8{vpn}), vpn},
	"own name, client on LAN": {ownAndOthers([]uint8{office}, []uint8{vpn}), office},
	"own name, client on VPN": {ownAndOthers([]uint8{office}, []uint8{vpn}), vpn},
	"two addresses each":      {ownAndOthers([]uint8{vpn, office}, []uint8{vpn, office}), office},
	"split DNS":               {func(viewer, _ int) []uint8 { return []uint8{uint8(viewer / 2)} }, vpn},
}

func (a modelAddr) ip() netip.Addr {
	if a.serial == 0 {
		return netip.Addr{}
	}
	return netip.AddrFrom4([4]byte{10, 0, a.network, a.serial})
}

func fromIP(ip netip.Addr) modelAddr { return modelAddr{ip.As4()[2], ip.As4()[3]} }

func (v *modelVoter) addr(network uint8) modelAddr {
	if v.lost[network] {
		return modelAddr{}
	}
	return modelAddr{network, v.serial[network]}
}

func (v *modelVoter) has(a modelAddr) bool { return a.serial > 0 && v.addr(a.network) == a }

func (s *modelSite) reaches(from, to int, a modelAddr) bool {
	source, target := &s.voters[from], &s.voters[to]
	return target.has(a) && !target.cut[a.network] && !source.cut[a.network] && !source.lost[a.network]
}

func (s *modelSite) reachedByAll(i int) bool {
	return s.reaches((i+1)%3, i, s.voters[i].current) && s.reaches((i+2)%3, i, s.voters[i].current)
}

func (l layout) named(s *modelSite, viewer, target int) (addrs []netip.Addr) {
	for _, network := range l.names(viewer, target) {
		if a := (modelAddr{network, s.voters[viewer].resolved[target][network]}); a.serial > 0 {
			addrs = append(addrs, a.ip())
		}
	}
	return addrs
}

// observe returns what voter i knows by itself.
func (l layout) observe(s *modelSite, i int) observations {
	v, next := &s.voters[i], (i+1)%3
	o := observations{current: v.current.ip(), legacy: v.legacy.ip()}
	for network := range uint8(2) {
		if !v.lost[network] {
			o.usable = append(o.usable, v.addr(network).ip())
			o.routed = v.addr(network).ip()
		}
	}
	towards := s.voters[next].current.network
	if named := l.named(s, i, next); len(named) > 0 {
		towards = fromIP(named[0]).network
	}
	if !v.lost[towards] {
		o.routed = v.addr(towards).ip()
	}
	o.own, o.guess = intersect(o.usable, l.named(s, i, i)), o.routed
	if len(o.own) == 1 {
		o.guess = o.own[0]
	}
	return o
}

// survey lets the voters that i can contact report on it.
func (l layout) survey(s *modelSite, i int, o observations) candidate {
	var witnesses []int
	for w := range s.voters {
		atName := slices.ContainsFunc(l.named(s, i, w), func(ip netip.Addr) bool { return s.reaches(i, w, fromIP(ip)) })
		if w == i || s.voters[w].old || (!atName && !s.reaches(i, w, s.voters[w].current)) {
			continue
		}
		named := l.named(s, w, i)
		if len(named) == 0 {
			named = []netip.Addr{o.current}
		}
		witnesses, o.reports = append(witnesses, w), append(o.reports, report{Named: named})
	}
	candidates := o.candidates()
	for k, w := range witnesses {
		o.reports[k].Reached = slices.DeleteFunc(slices.Clone(candidates), func(ip netip.Addr) bool { return !s.reaches(w, i, fromIP(ip)) })
	}
	return decide(o)
}

// settle runs the voters until none moves, and counts the moves.
func (l layout) settle(t *testing.T, s *modelSite) (moves int) {
	for i := range s.voters {
		for j := range s.voters {
			if !s.dnsDown {
				s.voters[i].resolved[j] = s.voters[j].serial
			}
		}
	}
	for i, calm := 0, 0; calm < 3; i = (i + 1) % 3 {
		v := &s.voters[i]
		o, before := l.observe(s, i), v.current
		switch {
		case v.has(v.kept) && v.kept != v.current:
			v.current = v.kept
		case !v.has(v.current) && o.guess.IsValid():
			v.current = fromIP(o.guess)
		case v.old && (s.reaches((i+1)%3, i, v.current) || s.reaches((i+2)%3, i, v.current)):
			v.kept, v.legacy = v.current, v.current
		case !v.old && len(o.usable) > 1:
			if choice := l.survey(s, i, o).addr; choice.IsValid() {
				v.current, v.kept = fromIP(choice), fromIP(choice)
			}
		}
		if calm++; v.current != before {
			calm = 0
			if moves++; moves > 12 {
				t.Fatalf("the voters keep moving: %+v", *s)
			}
		}
	}
	return moves
}

func (v *modelVoter) restart() { v.kept, v.resolved = v.current, [3][2]uint8{} }

// upgrade replaces the old versions one at a time, and counts the moves.
func (l layout) upgrade(t *testing.T, s *modelSite, order ...int) (moves int) {
	for _, i := range order {
		if v := &s.voters[i]; v.old {
			v.old = false
			v.restart()
			moves += l.settle(t, s)
		}
	}
	return moves
}

func newModelSite(network uint8, old bool) (s modelSite) {
	for i := range s.voters {
		s.voters[i] = modelVoter{serial: [2]uint8{1, 1}, old: old, current: modelAddr{network, 1}, kept: modelAddr{network, 1}}
	}
	return s
}

// modelEvents returns the events. Each befalls one voter or all, and a fault that occurs again is repaired.
func modelEvents() (names []string, events []func(*modelSite)) {
	add := func(name string, event func(*modelVoter)) {
		for _, who := range [][]int{{0}, {1}, {2}, {0, 1, 2}} {
			names = append(names, fmt.Sprint(name, who))
			events = append(events, func(s *modelSite) {
				for _, i := range who {
					event(&s.voters[i])
				}
			})
		}
	}
	for network, name := range []string{"VPN", "LAN"} {
		add(name+" address lost", func(v *modelVoter) { v.lost[network] = !v.lost[network] })
		add(name+" link cut", func(v *modelVoter) { v.cut[network] = !v.cut[network] })
		add(name+" renumbered", func(v *modelVoter) { v.serial[network]++ })
	}
	add("restart", (*modelVoter).restart)
	add("other version", func(v *modelVoter) { v.old = !v.old; v.restart() })
	return append(names, "DNS outage"), append(events, func(s *modelSite) { s.dnsDown = !s.dnsDown })
}

// worksAtNames reports whether an old site works, with each voter where the others' names or only its own one lead.
func (l layout) worksAtNames(s *modelSite) bool {
	for i, v := range s.voters {
		leads := func(viewer int) bool { return slices.Contains(l.names(viewer, i), v.current.network) }
		byOthers := leads((i+1)%3) && leads((i+2)%3)
		byOwn := leads(i) && len(l.names(i, i)) == 1
		if !v.old || !s.reachedByAll(i) || v.current.network != l.client || (!byOthers && !byOwn) {
			return false
		}
	}
	return true
}

// checkUpgrade requires that no order of upgrades moves a voter.
func (l layout) checkUpgrade(t *testing.T, site modelSite, history []string) {
	for _, order := range [][]int{{0, 1, 2}, {0, 2, 1}, {1, 0, 2}, {1, 2, 0}, {2, 0, 1}, {2, 1, 0}} {
		if s := site; l.upgrade(t, &s, order...) > 0 {
			t.Fatalf("after %q, an upgrade in the order %v moves a voter:\n%+v\n%+v", history, order, site, s)
		}
	}
}

// checkRepair requires that all witnesses reach each voter of a repaired site, in the same network as in a fresh one
// unless it has inherited its address.
func (l layout) checkRepair(t *testing.T, s, fresh modelSite, history []string) {
	l.settle(t, &s)
	l.upgrade(t, &s, 0, 1, 2)
	for i, v := range s.voters {
		want := fresh.voters[i].current.network
		inherited := v.current == v.legacy && slices.Contains(slices.Concat(l.named(&s, (i+1)%3, i), l.named(&s, (i+2)%3, i)), v.legacy.ip())
		if !s.reachedByAll(i) || (v.current.network != want && !inherited) {
			t.Fatalf("after %q and a repair, voter %d is not reached in network %d: %+v", history, i, want, s)
		}
	}
	l.checkCables(t, s, history)
}

// checkCables requires that a pulled cable on one voter of a healthy site moves no other voter that is at its
// legacy address, or at an address to which the unplugged voter's names lead.
func (l layout) checkCables(t *testing.T, site modelSite, history []string) {
	for i := range site.voters {
		for network := range 2 {
			s := site
			s.voters[i].cut[network] = true
			l.settle(t, &s)
			for j, v := range s.voters {
				was := site.voters[j].current
				protected := slices.Contains(l.named(&site, i, j), was.ip()) || was == v.legacy
				if j != i && protected && v.current != was {
					t.Fatalf("after %q and a repair, a cut of voter %d in network %d moves voter %d: %+v", history, i, network, j, site)
				}
			}
		}
	}
}

// TestModel takes each layout of names through all sequences of four events, or of two unless QUORATE_TESTS=all.
func TestModel(t *testing.T) {
	depth := 2
	if testenv.All() {
		depth = 4
	}
	names, events := modelEvents()
	for name, l := range layouts {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var frontier []modelSite
			histories := map[modelSite][]string{}
			repaired := map[modelSite]bool{}
			fresh := newModelSite(vpn, false)
			l.settle(t, &fresh)
			upgrades := 0
			visit := func(s modelSite, history []string, event string) {
				l.settle(t, &s)
				if histories[s] != nil {
					return
				}
				history = append(slices.Clip(history), event)
				histories[s], frontier = history, append(frontier, s)
				if l.worksAtNames(&s) {
					l.checkUpgrade(t, s, history)
					upgrades++
				}
				s.dnsDown = false
				for i := range s.voters {
					s.voters[i].lost, s.voters[i].cut = [2]bool{}, [2]bool{}
				}
				if !repaired[s] {
					repaired[s] = true
					l.checkRepair(t, s, fresh, history)
				}
			}
			for network := range uint8(2) {
				visit(newModelSite(network, false), nil, fmt.Sprint("new site in network ", network))
				visit(newModelSite(network, true), nil, fmt.Sprint("old site in network ", network))
			}
			for range depth {
				sites := frontier
				frontier = nil
				for _, site := range sites {
					for i, event := range events {
						s := site
						event(&s)
						visit(s, histories[site], names[i])
					}
				}
			}
			t.Logf("%d states, %d repairs, %d upgrades", len(histories), len(repaired), upgrades)
			if upgrades == 0 {
				t.Error("no upgrade was checked")
			}
		})
	}
}

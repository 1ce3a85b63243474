package address

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rules"
)

// A phase is a time in which the machine and its two witnesses stay as they are.
type phase struct {
	ip, dns         string // as in step
	others          string // if not empty, the address of the other names from now on
	join, advertise string // if not empty, the setting from now on; "-" clears advertise
	restart         bool
	named           string // where the witnesses' names lead, or outage; by default to private
	reached         string // where the witnesses reach the machine; if nowhere, they are unreachable too
	outsider        string // where a node that is no witness names and reaches the machine
	discovered      string // if not empty, what Discover finds from now on, on all machines; join is then "*"
	seconds         int    // 15 by default
	want            string // the addresses that the node advertises in turn
	elsewhere       string // if not empty, the address in Advertiser.Named; "-" for none
	why             string // a part of the logged reason for a move
}

func TestSurvey(t *testing.T) {
	const ipv6, deprecated, both = "fd50::1", "fd50::7", uplink + " " + private
	working := phase{reached: private, seconds: 30, want: private}
	with := func(p phase, change func(*phase)) phase { change(&p); return p }
	ownNameOnUplink := with(working, func(p *phase) { p.ip, p.dns = addPrivate, uplink })
	healthy := with(working, func(p *phase) { p.ip, p.dns, p.elsewhere = addPrivate, private, "-" })
	debian := with(healthy, func(p *phase) { p.dns = "127.0.1.1" })
	restarted := with(working, func(p *phase) { p.restart = true })
	v11 := rules.State{Member: true, Born: "https://" + private + ":4782"}
	at := func(addr string) rules.State {
		return rules.State{Member: true, Advertised: netip.MustParseAddrPort(addr + ":4781")}
	}
	const addDocker = "link add docker0 type bridge\nlink set docker0 up\naddress add 172.17.0.1/16 dev docker0"
	const docker, noUplink = "172.17.0.1", "address flush dev lan0"
	const addUplink = "address add " + uplink + "/24 dev lan0\nroute add default via 10.98.0.254"
	for name, tt := range map[string]struct {
		state  rules.State
		proven string // by version 1.3
		phases []phase
	}{
		"upgrade from 1.1":             {state: v11, phases: []phase{ownNameOnUplink, restarted}},
		"upgrade from 1.1 after moves": {state: rules.State{Member: true}, phases: []phase{ownNameOnUplink}},
		"upgrade from 1.1, and both networks work": {state: v11, phases: []phase{
			{ip: addPrivate, dns: uplink, reached: both, want: private}, {restart: true, reached: both, want: private},
		}},
		"upgrade from 1.2": {state: at(uplink), phases: []phase{{ip: addPrivate, dns: uplink, reached: both, want: uplink, elsewhere: private}}},
		"upgrade from 1.3": {state: at(private), proven: private, phases: []phase{{ip: addPrivate, dns: uplink, reached: both, want: private}}},
		"stranded by 1.3":  {state: at(uplink), proven: uplink, phases: []phase{{ip: addPrivate, dns: "127.0.1.1", reached: both, want: both}}},
		"stopped by 1.2": {state: at(uplink), phases: []phase{
			with(ownNameOnUplink, func(p *phase) { p.want, p.why = both, "more of the other nodes reach" }), restarted,
		}},
		"first start":  {phases: []phase{with(ownNameOnUplink, func(p *phase) { p.want = both })}},
		"pulled cable": {phases: []phase{healthy, {ip: "link set lan1 down", seconds: 50, want: private}}},
		"a caller on another network, in an outage": {phases: []phase{
			healthy, {outsider: uplink, seconds: 150, want: private}, {restart: true, outsider: uplink, seconds: 50, want: private},
		}},
		"no peer responds": {state: v11, phases: []phase{
			ownNameOnUplink, {seconds: 150, want: private}, {restart: true, seconds: 50, want: private}, working,
		}},
		"only the own name's network is left": {state: v11, phases: []phase{
			ownNameOnUplink, {reached: uplink, seconds: 60, want: private + " " + uplink}, {restart: true, want: uplink},
		}},
		"a sole voter follows its name": {phases: []phase{
			{join: "own", ip: addPrivate, dns: private, want: private}, {restart: true, dns: outage, want: private},
			{dns: uplink, seconds: 30, want: private + " " + uplink},
		}},
		"a sole voter starts twice with only Docker": {state: at(uplink), phases: []phase{
			{join: "dns:own", dns: "127.0.1.1", ip: addDocker + "\n" + noUplink, want: docker}, {restart: true, want: docker},
			{ip: addUplink, want: docker + " " + uplink},
		}},
		"a sole voter's first start has only Docker": {phases: []phase{
			{join: "dns:own", dns: "127.0.1.1", ip: addDocker + "\n" + noUplink, want: docker}, {ip: addUplink, want: docker + " " + uplink},
		}},
		"a sole voter follows its default route": {state: at(private), phases: []phase{
			{join: "dns:own", dns: "127.0.1.1", ip: addPrivate, want: private + " " + uplink},
		}},
		"names lead to two networks, and one comes up late": {phases: []phase{
			{join: "own 10.50.0.2 10.98.0.2", ip: addPrivate + "\n" + addDocker, dns: both, named: both, reached: both, want: private},
			{ip: flush, restart: true, named: both, reached: uplink, want: uplink},
			{ip: addPrivate, named: both, reached: both, want: both},
		}},
		"Discover leads back after an outage": {phases: []phase{
			{join: "*", discovered: private + " 10.50.0.2", ip: addPrivate + "\n" + addDocker, reached: both, want: private},
			{ip: flush, reached: uplink, want: private + " " + uplink}, {restart: true, reached: uplink, want: uplink},
			{ip: addPrivate, reached: both, want: both, why: "more names"},
		}},
		"the others' lists lead to another machine": {phases: []phase{
			{ip: addPrivate, dns: private, named: "10.50.0.2", reached: both, want: private, elsewhere: "-"},
		}},
		"the route prefers a short-lived address": {phases: []phase{
			{join: "fd50::2", ip: "address add fd50::1/64 dev lan1 nodad", named: "fd50::2", reached: ipv6, want: ipv6},
			{ip: "address add " + deprecated + "/64 dev lan1 nodad preferred_lft 0\nroute add fd50::2 dev lan1 src " + deprecated,
				named: "fd50::2", reached: ipv6 + " " + deprecated, want: ipv6},
		}},
		"late network": {phases: []phase{
			healthy, {ip: flush, restart: true, reached: uplink, want: uplink, why: "no longer has " + private},
			{ip: addPrivate, want: both, why: "former address"},
		}},
		"restart before a late network": {phases: []phase{
			debian, {ip: flush, restart: true, reached: uplink, want: uplink}, {restart: true, reached: uplink, want: uplink},
			{ip: addPrivate, reached: both, want: both, why: "more names"},
		}},
		"a late network forwards later": {phases: []phase{
			healthy, {ip: flush, reached: uplink, want: private + " " + uplink},
			{ip: addPrivate, outsider: uplink, seconds: 50, want: both}, working,
		}},
		"a late network beside Docker forwards later": {phases: []phase{
			debian, {ip: addDocker + "\n" + flush, reached: uplink, want: private + " " + uplink},
			{ip: addPrivate, reached: uplink, seconds: 50, want: uplink}, {reached: both, seconds: 60, want: both, elsewhere: "-"},
		}},
		"a late network that has never worked": {state: at(private), phases: []phase{
			{dns: private, named: uplink, reached: uplink, want: uplink},
			{ip: addPrivate, named: uplink, reached: uplink, want: both + " " + uplink},
		}},
		"late network at the first start": {phases: []phase{{dns: private, want: uplink}, {ip: addPrivate, want: both}}},
		"other names move": {phases: []phase{
			debian, with(working, func(p *phase) { p.others = "10.98.0.2" }), {named: uplink, reached: both, seconds: 130, want: private + " " + uplink},
		}},
		"new network": {phases: []phase{
			{dns: "127.0.1.1", reached: uplink, want: uplink}, {ip: addPrivate, reached: uplink, seconds: 30, want: uplink},
		}},
		"name moves to a new network": {phases: []phase{
			{dns: uplink, reached: uplink, want: uplink}, {ip: addPrivate, dns: private, restart: true, reached: both, want: both},
		}},
		"late uplink": {phases: []phase{
			with(ownNameOnUplink, func(p *phase) { p.ip += "\naddress flush dev lan0" }),
			with(working, func(p *phase) { p.ip = "address add " + uplink + "/24 dev lan0" }),
		}},
		"DNS changes": {phases: []phase{
			healthy, {ip: addAlias, dns: alias, reached: private + " " + alias, want: private + " " + alias},
			{dns: private, restart: true, reached: private + " " + alias, want: alias + " " + private},
		}},
		"witnesses without DNS": {state: at(uplink), phases: []phase{{ip: addPrivate, dns: "127.0.1.1", named: outage, reached: both, want: uplink}}},
		"one survey moves nothing": {state: at(uplink), phases: []phase{
			{ip: addPrivate, dns: "127.0.1.1", reached: both, seconds: 3, want: uplink}, {named: uplink, reached: both, want: uplink},
		}},
		"a literal address asks nobody": {phases: []phase{{ip: addPrivate, advertise: uplink, reached: private, want: uplink, elsewhere: "-"}}},
		"settings change": {state: v11, phases: []phase{
			ownNameOnUplink, with(restarted, func(p *phase) { p.join = "own other third" }),
			{advertise: "lan0", restart: true, reached: uplink, want: uplink},
			{advertise: "-", join: "10.50.0.2", restart: true, reached: private, want: both},
			{join: "10.98.0.1 10.98.0.2", restart: true, want: uplink},
		}},
		"IPv6 before DHCP": {phases: []phase{
			{advertise: "lan1", ip: "address add fd50::1/64 dev lan1 nodad", want: ipv6}, {ip: addPrivate, want: ipv6 + " " + private},
		}},
		"IPv6 peers": {phases: []phase{{advertise: "lan1", join: "fd50::2", want: ipv6,
			ip: addPrivate + "\naddress add fd50::1/64 dev lan1 nodad\naddress add " + deprecated + "/64 dev lan1 nodad preferred_lft 0"}}},
		"tentative": {phases: []phase{{advertise: "fd50::/64", want: ipv6,
			ip: "address add fd50::1/64 dev lan1 nodad\nlink add idle type veth peer name other\nlink set idle up\naddress add fd50::9/64 dev idle"}}},
		"interface down": {phases: []phase{{advertise: "10.0.0.0/8", ip: addPrivate + "\nlink set lan0 down", want: private}}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := newSurveyedNode(t, tt.state)
			if tt.proven != "" {
				writeFile(t, n.file, `{"format":1,"proven":"`+tt.proven+`"}`)
			}
			for _, p := range tt.phases {
				n.run(p)
			}
		})
	}
}

func TestSurveysBecomeRare(t *testing.T) {
	n := newSurveyedNode(t, rules.State{})
	check := func(when string, p phase, least, most int32) {
		p.reached, p.want = uplink, uplink
		n.questions.Store(0)
		if n.run(p); n.questions.Load() < least || n.questions.Load() > most {
			t.Errorf("%s: %d questions to a witness, want %d to %d", when, n.questions.Load(), least, most)
		}
	}
	check("with one address", phase{dns: uplink, named: uplink}, 0, 0)
	check("with a second address", phase{ip: addPrivate, named: uplink, seconds: 240}, 2, 8)
	check("when idle", phase{named: uplink, seconds: 240}, 2, 2)
	n.leaderless = true
	check("without a leader", phase{named: uplink}, 2, 4)
}

func TestMoveWaitsForItsTurn(t *testing.T) {
	n := newSurveyedNode(t, rules.State{Member: true, Advertised: netip.MustParseAddrPort(uplink + ":4781")})
	n.anotherMoves = true
	n.run(phase{ip: addPrivate, dns: private, reached: uplink + " " + private, want: uplink})
	n.anotherMoves = false
	n.run(phase{want: uplink + " " + private})
	n.anotherMoves = true
	n.run(phase{ip: flush, want: private + " " + uplink}) // a lost address cannot wait
}

// The in-process restart for a better guess must not inherit the address that the node is leaving.
func TestProxyNodeLeavesItsFallback(t *testing.T) {
	n := newSurveyedNode(t, rules.State{})
	n.run(phase{dns: private, want: uplink})
	n.state.TargetCluster = rules.Hash{1}
	n.run(phase{ip: addPrivate, want: uplink + " " + private})
}

func TestLegacyFile(t *testing.T) {
	const from13 = `{"format":1,"addr":"10.98.0.1","proven":"10.50.0.1","settings":"advertise=wg0 listen= join=[]","named":"[10.98.0.1]"}`
	for text, want := range map[string]string{from13: private, from13[:50]: "invalid IP", `{"proven":"10.50.0.1"}`: private} {
		a := Advertiser{File: filepath.Join(t.TempDir(), "address.json")}
		writeFile(t, a.File, text)
		a.inherit(rules.State{Born: "https://" + alias + ":4782"})
		if after, _ := os.ReadFile(a.File); a.legacy.Addr.String() != want || string(after) != text {
			t.Errorf("%s: the address is %v, want %s; the file now has %s", text, a.legacy.Addr, want, after)
		}
	}
}

func writeFile(t *testing.T, name, text string) {
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// A surveyedNode calls an Advertiser and a Survey as the core does, in a network namespace. It becomes a member once
// the witnesses reach it.
type surveyedNode struct {
	*Advertiser
	t                        *testing.T
	ip                       func(...string) (string, error)
	do                       func(func())
	survey                   *Survey
	file, join, advertise    string
	discovered               []netip.AddrPort
	state                    rules.State
	dns                      resolver
	now                      time.Time
	phase                    phase
	log                      strings.Builder
	leaderless, anotherMoves bool
	questions                atomic.Int32 // to the first witness
}

var witnessIDs = map[string]string{"10.7.0.2:4781": "first", "10.7.0.3:4781": "second"}

func newSurveyedNode(t *testing.T, state rules.State) *surveyedNode {
	m := newMachine(t)
	if _, err := m.IP("address flush dev lan0 to ::/0"); err != nil { // so that it begins with one address
		t.Fatal(err)
	}
	return &surveyedNode{t: t, ip: m.IP, do: m.Do, file: filepath.Join(t.TempDir(), "address.json"), state: state, join: "own other", now: time.Now()}
}

func (n *surveyedNode) isSoleVoter() bool { return strings.TrimPrefix(n.join, "dns:") == "own" }

func (n *surveyedNode) witnesses() (w Witnesses, known bool) {
	if !n.isSoleVoter() {
		w.IDs = []string{"first", "second"}
		w.Addrs = []netip.AddrPort{netip.MustParseAddrPort("10.7.0.2:4781"), netip.MustParseAddrPort("10.7.0.3:4781")}
	}
	w.Leaderless = n.leaderless
	return w, true
}

// query passes a question to a real Witness. The outsider is wherever the node's own join list leads.
func (n *surveyedNode) query(ctx context.Context, rpc netip.AddrPort, question []byte) ([]byte, error) {
	id, named, reached := witnessIDs[rpc.String()], cmp.Or(n.phase.named, private), n.phase.reached
	switch id {
	case "":
		id, named, reached = "outsider", n.phase.outsider, n.phase.outsider
	case "first":
		n.questions.Add(1)
	}
	if reached == "" {
		return nil, errors.New("unreachable")
	}
	w := newWitness(id, (&resolver{own: named}).resolve, func(_ context.Context, at netip.AddrPort) string {
		if slices.Contains(strings.Fields(reached), at.Addr().String()) {
			return "node"
		}
		return ""
	})
	if n.join == "*" {
		w.Names = NewNames(bootstrap.OwnAddr{}, bootstrap.Search{Discover: func(context.Context) ([]string, error) { return nil, nil }}, "")
		w.Names.SetDiscovered(n.discovered)
	}
	return w.Respond(ctx, question), nil
}

func (n *surveyedNode) run(p phase) {
	n.t.Helper()
	if _, err := n.ip(p.ip); err != nil {
		n.t.Fatal(err)
	}
	n.phase = p
	n.dns.own, n.dns.others = cmp.Or(p.dns, n.dns.own), cmp.Or(p.others, n.dns.others)
	n.join, n.advertise = cmp.Or(p.join, n.join), strings.Trim(cmp.Or(p.advertise, n.advertise), "-")
	if p.discovered != "" {
		list, _ := bootstrap.ParseJoin(strings.Fields(p.discovered), bootstrap.BasePort)
		n.discovered = list.Addrs
	}
	var advertised []string
	n.log.Reset()
	n.do(func() { advertised = n.advance(p) })
	why := n.log.String()
	elsewhere := "-"
	if addr := n.Named.Load(); addr != nil {
		elsewhere = addr.String()
	}
	if strings.Join(advertised, " ") != p.want || !strings.Contains(why, p.why) || elsewhere != cmp.Or(p.elsewhere, elsewhere) {
		n.t.Fatalf("%+v: it advertises %v, because %q; names lead to %s", p, advertised, why, elsewhere)
	}
}

func (n *surveyedNode) advance(p phase) (advertised []string) {
	list, _ := bootstrap.ParseJoin(strings.Fields(strings.Trim(n.join, "*")), bootstrap.BasePort)
	find := bootstrap.OwnAddr{Explicit: n.advertise, Seeds: list.Addrs, Port: bootstrap.BasePort, Unlisted: len(list.Addrs) == 0}
	if find.Unlisted && !n.isSoleVoter() {
		n.state.Peers = []rules.KnownNode{{RPC: netip.MustParseAddrPort("10.50.0.2:4781")}}
	}
	choose := func() {
		addr, err := n.Choose(find, n.state, false)
		if err != nil {
			n.t.Error(err)
		}
		n.Named.Store(nil)
		n.Names.SetDiscovered(n.discovered)
		n.state.Advertised = netip.AddrPortFrom(addr, 4781)
		n.survey = &Survey{Advertiser: n.Advertiser, Node: "node", Current: addr, Witnesses: n.witnesses, Query: n.query,
			RPCAddrs: func(gossip []netip.AddrPort) []netip.AddrPort { return gossip }}
	}
	if n.Advertiser == nil || p.restart {
		search := bootstrap.Search{Names: list.Names, Pools: list.Pools, Resolve: n.dns.resolve}
		n.Advertiser = &Advertiser{File: n.file, Log: slog.New(slog.NewTextHandler(&n.log, nil)), Names: NewNames(find, search, list.Is(bootstrap.BasePort, "own"))}
		n.Names.Prefetch(n.t.Context())
		choose()
	}
	advertised = append(advertised, n.survey.Current.String())
	for range cmp.Or(p.seconds, 15) / 3 {
		n.now = n.now.Add(minSurveyInterval)
		n.state.Member = n.state.Member || n.join == "own" || slices.Contains(strings.Fields(p.reached), n.survey.Current.String())
		if n.DetectChange(n.state.Member, func() bool { return !n.anotherMoves }) {
			choose()
			advertised = append(advertised, n.survey.Current.String())
		}
		n.survey.poll(n.t.Context(), n.now)
	}
	return advertised
}

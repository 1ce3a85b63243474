package address

import (
	"cmp"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/bootstrap"
)

// A phase is a time in which the machine and its peers stay as they are.
type phase struct {
	ip, dns         string // as in step
	others          string // if not empty, the address of the other names from now on
	join, advertise string // if not empty, the setting from now on; "-" clears advertise
	restart         bool
	reached         string // the addresses at which peers reach the machine, if the node advertises them or the peers know them by name
	byName          string // the address at which the peers know the machine by name
	quorum          bool
	seconds         int    // 5 by default
	want            string // the addresses that the node advertises in turn
}

func TestKeep(t *testing.T) {
	const ipv6, deprecated = "fd50::1", "fd50::7"
	working := phase{reached: private, byName: private, quorum: true, seconds: 30, want: private}
	with := func(p phase, change func(*phase)) phase { change(&p); return p }
	ownNameOnUplink := with(working, func(p *phase) { p.ip, p.dns = addPrivate, uplink })
	healthy := with(working, func(p *phase) { p.ip, p.dns = addPrivate, private })
	restarted := with(working, func(p *phase) { p.restart = true })
	v11 := bootstrap.State{Member: true, Born: "https://" + private + ":4782"}
	v12 := func(addr string) bootstrap.State {
		return bootstrap.State{Member: true, Advertised: netip.MustParseAddrPort(addr + ":4781")}
	}
	for name, tt := range map[string]struct {
		state  bootstrap.State
		phases []phase
	}{
		"upgrade from 1.1":             {v11, []phase{ownNameOnUplink, restarted}},
		"upgrade from 1.1 after moves": {bootstrap.State{Member: true}, []phase{ownNameOnUplink}},
		"upgrade from 1.2": {v12(uplink), []phase{
			{ip: addPrivate, dns: uplink, reached: uplink + " " + private, byName: private, quorum: true, seconds: 30, want: uplink},
		}},
		"stopped by 1.2": {v12(uplink), []phase{
			with(ownNameOnUplink, func(p *phase) { p.quorum, p.want = false, uplink+" "+private }), restarted,
		}},
		"unreachable with quorum": {v12(uplink), []phase{with(ownNameOnUplink, func(p *phase) { p.want = uplink + " " + private })}},
		"first start":             {phases: []phase{with(ownNameOnUplink, func(p *phase) { p.want = uplink + " " + private })}},
		"pulled cable":            {phases: []phase{healthy, {ip: "link set lan1 down", seconds: 50, want: private}}},
		"a caller on another network, in an outage": {phases: []phase{
			healthy, {reached: uplink, byName: uplink, seconds: 50, want: private},
			{restart: true, reached: uplink, byName: uplink, seconds: 50, want: private},
		}},
		"trial fails": {v11, []phase{
			ownNameOnUplink, {seconds: 70, want: private + " " + uplink + " " + private}, working,
		}},
		"peers return in a trial": {v11, []phase{
			ownNameOnUplink, {restart: true, seconds: 25, want: private + " " + uplink},
			with(working, func(p *phase) { p.seconds, p.want = 3, uplink+" "+private }),
		}},
		"restart in a trial": {v11, []phase{ownNameOnUplink, {seconds: 25, want: private + " " + uplink}, restarted}},
		"trial succeeds": {v11, []phase{
			ownNameOnUplink, {reached: uplink, seconds: 60, want: private + " " + uplink}, {restart: true, want: uplink},
		}},
		"sole voter": {v11, []phase{ownNameOnUplink, {restart: true, quorum: true, seconds: 50, want: private}}},
		"late network": {phases: []phase{
			healthy, {ip: flush, restart: true, reached: uplink, want: uplink}, {ip: addPrivate, reached: uplink, quorum: true, want: uplink + " " + private},
		}},
		"restart before a late network": {phases: []phase{
			healthy, {ip: flush, restart: true, reached: uplink, want: uplink}, {restart: true, reached: uplink, want: uplink},
			{ip: addPrivate, reached: uplink, quorum: true, want: uplink + " " + private},
		}},
		"a late network forwards later": {phases: []phase{
			healthy, {ip: flush, reached: uplink, want: private + " " + uplink},
			{ip: addPrivate, reached: uplink, byName: uplink, seconds: 50, want: uplink + " " + private},
		}},
		"a late network that has never worked": {v12(private), []phase{
			{dns: private, reached: uplink, want: uplink},
			{ip: addPrivate, reached: uplink, byName: uplink, seconds: 30, want: uplink + " " + private + " " + uplink},
		}},
		"other names move while the node runs": {phases: []phase{
			with(healthy, func(p *phase) { p.dns = "127.0.1.1" }),
			with(working, func(p *phase) { p.others = "10.98.0.2" }), {restart: true, want: uplink},
		}},
		"late network at the first start": {phases: []phase{{dns: private, want: uplink}, {ip: addPrivate, want: uplink + " " + private}}},
		"new network": {phases: []phase{
			{dns: "127.0.1.1", reached: uplink, want: uplink}, {ip: addPrivate, reached: uplink, quorum: true, seconds: 30, want: uplink},
		}},
		"name moves to a new network": {phases: []phase{
			{dns: uplink, reached: uplink, want: uplink}, {ip: addPrivate, dns: private, restart: true, want: private},
		}},
		"late uplink": {phases: []phase{
			with(ownNameOnUplink, func(p *phase) { p.ip += "\naddress flush dev lan0" }),
			with(working, func(p *phase) { p.ip = "address add " + uplink + "/24 dev lan0" }),
		}},
		"other names move, and the own one is loopback": {phases: []phase{
			with(healthy, func(p *phase) { p.dns = "127.0.1.1" }), {others: "10.98.0.2", restart: true, want: uplink},
		}},
		"DNS changes": {phases: []phase{
			healthy, {ip: addAlias, dns: alias, reached: private + " " + alias, quorum: true, want: private + " " + alias},
			{dns: private, restart: true, want: private},
		}},
		"settings change": {v11, []phase{
			ownNameOnUplink, with(restarted, func(p *phase) { p.join = "own other third" }),
			{advertise: "lan0", restart: true, reached: uplink, want: uplink},
			{advertise: "-", join: "10.50.0.2", restart: true, reached: private, want: private},
			{join: "10.98.0.2", restart: true, want: uplink},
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
			machine := newMachine(t)
			n := keptNode{file: filepath.Join(t.TempDir(), "address.json"), state: tt.state, join: "own other", now: time.Now()}
			for i, p := range tt.phases {
				if _, err := machine.IP(p.ip); err != nil {
					t.Fatal(err)
				}
				var got []string
				machine.Do(func() { got = n.run(t, p) })
				if strings.Join(got, " ") != p.want {
					t.Fatalf("phase %d %+v: it advertises %v", i, p, got)
				}
			}
		})
	}
}

// A keptNode calls an Advertiser as the core does.
type keptNode struct {
	*Advertiser
	file, join, advertise string
	state                 bootstrap.State
	dns                   resolver
	now                   time.Time
}

func (n *keptNode) run(t *testing.T, p phase) (advertised []string) {
	n.dns.own, n.join, n.advertise = cmp.Or(p.dns, n.dns.own), cmp.Or(p.join, n.join), strings.Trim(cmp.Or(p.advertise, n.advertise), "-")
	n.dns.others = cmp.Or(p.others, n.dns.others)
	list, _ := bootstrap.ParseJoin(strings.Fields(n.join), bootstrap.BasePort)
	find := bootstrap.OwnAddr{Explicit: n.advertise, Seeds: list.Addrs, Port: bootstrap.BasePort, Unlisted: len(list.Addrs) == 0}
	if find.Unlisted {
		n.state.Peers = []bootstrap.KnownNode{{RPC: netip.MustParseAddrPort("10.50.0.2:4781")}}
	}
	choose := func() {
		addr, err := n.Choose(find, n.state, false)
		if err != nil {
			t.Error(err)
		}
		n.state.Advertised = netip.AddrPortFrom(addr, 4781)
		advertised = append(advertised, addr.String())
	}
	if n.Advertiser == nil || p.restart {
		search := bootstrap.Search{Names: list.Names, Resolve: n.dns.resolve}
		n.Advertiser = &Advertiser{File: n.file, Names: NewNames(find, search, list.Is(bootstrap.BasePort, "own"))}
		n.Names.Prefetch(t.Context())
		choose()
		if n.Names != nil {
			n.Names.refresh(t.Context()) // as Run does first
		}
	} else {
		n.Names.Prefetch(t.Context())
		advertised = append(advertised, n.current.addr.String())
	}
	for range cmp.Or(p.seconds, 5) {
		n.now = n.now.Add(time.Second)
		for _, addr := range strings.Fields(p.reached) {
			if addr == p.byName || addr == n.current.addr.String() {
				n.Reached(netip.MustParseAddr(addr))
			}
		}
		moved := n.DetectChange()
		n.Observe(n.now, p.quorum)
		if err := n.Save(); err != nil {
			t.Error(err)
		}
		if moved {
			choose()
		}
	}
	return advertised
}

func TestRecordFormat(t *testing.T) {
	a := Advertiser{File: filepath.Join(t.TempDir(), "address.json"), find: bootstrap.OwnAddr{Explicit: "wg0"}}
	const golden = `{"format":1,"addr":"10.50.0.1","settings":"advertise=wg0 listen= join=[]","named":"[10.98.0.1]"}`
	for text, want := range map[string]string{golden: private, golden[:30]: "invalid IP", `{"format":2,"addr":"10.50.0.1"}`: "invalid IP"} {
		if err := os.WriteFile(a.File, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		a.record = record{}
		if a.loadRecord(bootstrap.State{}); a.record.Addr.String() != want {
			t.Errorf("%s: the address is %v, want %s", text, a.record.Addr, want)
		}
	}
}

package address

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/internal/disk"
	"github.com/quorate/quorate/internal/hostaddr"
)

// A ranking can only guess where the other machines reach this one. So an address at which a node's request has arrived
// is kept, whatever the ranking says, until the machine loses it, or the settings or the own name in DNS change.
//
// A quorum is no such proof: one member with an unreachable address still takes part over the connections that it
// opens itself. The site stops only when the second one has such an address.

const (
	// unreachedTimeout is how long a node waits for a request at its address. Members poll each other every 5 s.
	unreachedTimeout = 20 * time.Second

	// maxTrialDoublings limits the pause between two trials to about ten minutes.
	maxTrialDoublings = 5

	recordFormat = 1
)

// A record is the content of Advertiser.File.
type record struct {
	Format   int        `json:"format"`
	Addr     netip.Addr `json:"addr,omitzero"`   // the address that works; zero if none is known
	Proven   netip.Addr `json:"proven,omitzero"` // the last address at which a request has arrived; a fallback does not replace Lost
	Lost     netip.Addr `json:"lost,omitzero"`   // the address that worked before the machine lost it
	Settings string     `json:"settings"`        // those that bear on the address
	Named    string     `json:"named,omitempty"` // the addresses of the node's own name, or else of the others; empty if unknown
}

// A keeper knows which address works.
type keeper struct {
	record, saved record
	node          string     // the ID of the node that record belongs to
	trial         netip.Addr // the ranking's choice, while the node tries it instead of record.Addr
	failedTrials  int
	watch

	reached sync.Map // the local addresses at which requests have arrived since the last Observe
}

// A watch is what is known about the advertised address.
type watch struct {
	confirmed  bool      // a request has arrived there
	unreached  bool      // the node gives it up for lack of requests
	aloneSince time.Time // since when there are no requests, and no quorum
	elsewhere  time.Time // since when requests arrive only at other addresses
}

// loadRecord reads the record once for each node ID, and forgets the address if the settings have changed.
func (a *Advertiser) loadRecord(state bootstrap.State) {
	settings := a.settings()
	if a.record.Format == 0 || a.node != state.ID {
		a.node, a.saved, a.trial = state.ID, record{}, netip.Addr{}
		text, _ := os.ReadFile(a.File)
		if json.Unmarshal(text, &a.saved) != nil || a.saved.Format != recordFormat {
			a.saved = record{}
		}
		a.record = cmp.Or(a.saved, record{Format: recordFormat, Addr: a.inherit(state), Settings: settings})
	}
	if a.record.Settings != settings {
		a.record = record{Format: recordFormat, Settings: settings}
	}
}

// inherit returns the address that the node had in its cluster under a version without records, or the zero Addr.
func (a *Advertiser) inherit(state bootstrap.State) netip.Addr {
	if !state.Member && state.Cluster() == (bootstrap.Hash{}) {
		return netip.Addr{}
	}
	if born, _ := RaftAddr(state.Born); state.Advertised.IsValid() || born.Addr().IsGlobalUnicast() {
		return cmp.Or(state.Advertised, born).Addr()
	}
	addr, _, _ := a.find.Find() // version 1.1 stored no later address, and chose this one at each start
	return addr
}

// settings omits the other entries of the join list if the node has its own, so that a new machine moves no other one.
func (a *Advertiser) settings() string {
	var listen netip.Addr
	if !a.find.Listen.IsUnspecified() {
		listen = a.find.Listen
	}
	join := fmt.Sprint(a.find.Seeds)
	if a.Names.hasOwnName() {
		join = a.Names.own
	} else if a.Names != nil {
		join += fmt.Sprint(a.Names.search.Names, a.Names.search.Pools)
	}
	text, _ := listen.MarshalText()
	return fmt.Sprintf("advertise=%s listen=%s join=%s", a.find.Explicit, text, join)
}

// keptAddr returns the address that overrules the ranking, or the zero Addr.
func (a *Advertiser) keptAddr() netip.Addr {
	a.followNames()
	if a.record.Lost.IsValid() && a.record.Lost == a.ranked.addr { // a late network is back
		a.record.Addr, a.record.Lost = a.record.Lost, netip.Addr{}
	}
	for _, addr := range []netip.Addr{a.trial, a.record.Addr} {
		if a.mayAdvertise(addr) {
			return addr
		}
	}
	return netip.Addr{}
}

// followNames forgets the address if DNS has moved the node's own name to another address of this machine. A node
// without such a name follows the other machines in its join list, at its next start.
func (a *Advertiser) followNames() {
	named, others := a.Names.addrs()
	isOwn := a.Names.hasOwnName() && !a.Names.ownIsLoopback()
	if !isOwn {
		named = addrsOf(others)
	}
	slices.SortFunc(named, netip.Addr.Compare)
	text := fmt.Sprint(named)
	switch {
	case len(named) == 0:
	case a.record.Named == "":
		a.record.Named = text
	case isOwn && !slices.ContainsFunc(named, a.mayAdvertise): // the name has moved before the machine
	case !isOwn && a.confirmed: // one machine's change must not restart all others
	case a.record.Named != text:
		a.record.Named = text
		if !slices.Contains(named, a.record.Addr) {
			a.record.Addr = netip.Addr{}
		}
	}
}

// mayAdvertise reports whether the machine has the address, and advertise allows it.
func (a *Advertiser) mayAdvertise(addr netip.Addr) bool {
	if !addr.IsGlobalUnicast() || !hostaddr.IsOwn(addr) {
		return false
	}
	selector := hostaddr.ParseSelector(a.find.Explicit)
	return !selector.IsValid() || slices.Contains(selector.Addrs(), addr)
}

// Reached records that another machine's node has sent a request to this local address. Any goroutine may call it.
func (a *Advertiser) Reached(local netip.Addr) { a.reached.Store(local, true) }

// Observe follows each DetectChange, and judges the advertised address. The next DetectChange moves the node if that
// address does not work.
func (a *Advertiser) Observe(now time.Time, quorum bool) {
	var reached []netip.Addr
	for addr := range a.reached.Range {
		reached = append(reached, addr.(netip.Addr))
		a.reached.Delete(addr)
	}
	if !a.current.addr.IsValid() || a.paired || a.ranked.fixed || a.next.IsValid() || a.Names.isPending() {
		return
	}
	other := slices.IndexFunc(reached, a.mayAdvertise)
	switch {
	case slices.Contains(reached, a.current.addr):
		a.confirm()
	case quorum && a.confirmed:
		a.aloneSince, a.elsewhere = time.Time{}, time.Time{}
	case a.trial.IsValid() && slices.Contains(reached, a.record.Addr):
		a.endTrial()
	case other >= 0 && !a.isProven():
		a.aloneSince, a.elsewhere = time.Time{}, cmp.Or(a.elsewhere, now)
		if now.Sub(a.elsewhere) >= unreachedTimeout {
			a.record.Addr, a.trial, a.unreached = reached[other], netip.Addr{}, true
		}
	case quorum && !a.trial.IsValid():
		a.aloneSince = time.Time{}
	default:
		a.aloneSince = cmp.Or(a.aloneSince, now)
		a.tryRanking(now.Sub(a.aloneSince))
	}
}

// isProven reports whether the kept address has ever worked. Requests at another one then only show that this network is
// down, and that the caller has a second one, which the other members may lack.
func (a *Advertiser) isProven() bool {
	return a.record.Addr == a.record.Proven && a.mayAdvertise(a.record.Addr)
}

// confirm records that the advertised address works.
func (a *Advertiser) confirm() {
	isFallback := a.current.rank < rankJoinRoute
	if isFallback && a.record.Addr.IsValid() && !a.mayAdvertise(a.record.Addr) {
		a.record.Lost = a.record.Addr
	}
	if awaited := a.record.Lost.IsValid() && a.record.Lost == a.record.Proven; !isFallback || !awaited {
		a.record.Proven = a.current.addr
	}
	a.record.Addr, a.trial, a.failedTrials = a.current.addr, netip.Addr{}, 0
	a.watch = watch{confirmed: true}
}

// tryRanking begins and ends trials of the ranking's choice, for a node that has had no peer for the duration alone.
func (a *Advertiser) tryRanking(alone time.Duration) {
	switch {
	case a.trial.IsValid() && alone >= unreachedTimeout:
		a.endTrial()
	case !a.trial.IsValid() && alone >= unreachedTimeout<<a.failedTrials && a.ranked.addr != a.current.addr:
		a.trial, a.unreached = a.ranked.addr, true
	}
}

func (a *Advertiser) endTrial() {
	a.trial, a.unreached = netip.Addr{}, true
	a.failedTrials = min(a.failedTrials+1, maxTrialDoublings)
}

// Save writes the record if it has changed. After an error it waits for the next change.
func (a *Advertiser) Save() error {
	if a.File == "" || a.paired || !a.current.addr.IsValid() || a.record == a.saved {
		return nil
	}
	a.saved = a.record
	text, err := json.Marshal(a.record)
	if err != nil {
		return err
	}
	return disk.WriteOwned(a.File, append(text, '\n'), 0o600)
}

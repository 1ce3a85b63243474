package bootstrap

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/problem"
)

// BasePort is the default gossip port. The next three ports are for the cluster RPC, raft and, if enabled, clients.
const BasePort = 4780

var (
	// ErrJoin is wrapped by the errors about a join list that cannot be used.
	ErrJoin = errors.New("bootstrap: unusable join list")
	// ErrAdvertise is wrapped by the errors about this node's own address: it cannot be used, or none can be found.
	ErrAdvertise = errors.New("bootstrap: unusable own address")
)

// A JoinList is a parsed join list; see [ParseJoin]. Each part is sorted, so that equivalent lists are equal.
type JoinList struct {
	Addrs []netip.AddrPort // machines, by their gossip addresses
	Names []Name           // machines, by their host names
	Pools []Name           // the "dns:" entries: each of their addresses may be a machine
}

// Machines returns how many machines the list names. A list that names no machine is called open.
func (l JoinList) Machines() int { return len(l.Addrs) + len(l.Names) }

// Texts returns the canonical form of the list, for [rules.Own]. It leaves out the "dns:" entries: they
// only help to find machines, and may differ between nodes.
func (l JoinList) Texts() []string {
	if l.Machines() == 0 {
		return []string{rules.OpenList}
	}
	var texts []string
	for _, a := range l.Addrs {
		texts = append(texts, a.String())
	}
	for _, n := range l.Names {
		texts = append(texts, n.String())
	}
	return texts
}

// ParseJoin reads a join list. An entry is a machine that may form the cluster, as "n1.acme.lan", "10.0.0.1" or
// "fd00::1", or it is "dns:NAME". A gossip port may follow, as in "[fd00::1]:4780". port is used for entries without a
// port. "localhost" is 127.0.0.1.
//
// Each entry must be one machine, or two clusters could form. ParseJoin refuses unspecified, multicast and link-local
// addresses, zones, and a machine named twice. It also refuses a list that mixes loopback addresses with other
// machines, since each machine has its own loopback. The error wraps [ErrJoin] and names the remedy.
func ParseJoin(list []string, port int) (JoinList, error) {
	var l JoinList
	for _, text := range list {
		text = strings.TrimSpace(text)
		var err error
		if rest, ok := CutKind(text, "dns"); ok {
			var pool Name
			pool, err = parsePool(rest, port)
			l.Pools = append(l.Pools, pool)
		} else if _, ok := CutKind(text, "exec"); ok {
			err = joinError("the join list has an exec: entry",
				"only peer run starts commands, since a program may take this list from untrusted input", "set Discover to a function that finds the machines")
		} else {
			err = l.add(text, port)
		}
		if err != nil {
			return JoinList{}, err
		}
	}
	slices.SortFunc(l.Addrs, netip.AddrPort.Compare)
	slices.SortFunc(l.Names, Name.compare)
	slices.SortFunc(l.Pools, Name.compare)
	l.Pools = slices.Compact(l.Pools)
	if err := l.validate(); err != nil {
		return JoinList{}, err
	}
	return l, nil
}

// CutKind returns what follows "kind:" in an entry, and whether the entry has that kind. "dns:4780"
// has no kind: it names a machine called dns, with a port.
func CutKind(entry, kind string) (rest string, ok bool) {
	before, rest, ok := strings.Cut(entry, ":")
	rest = strings.TrimSpace(rest)
	return rest, ok && strings.EqualFold(before, kind) && !isDigits(rest)
}

// add parses an entry that names one machine, and adds it to the list.
func (l *JoinList) add(text string, port int) error {
	if host, rest, _ := strings.Cut(text, ":"); strings.EqualFold(strings.TrimSuffix(host, "."), "localhost") {
		text = strings.TrimSuffix("127.0.0.1:"+rest, ":")
	}
	if looksLikeName(text) {
		n, err := parseName(text, port)
		if err == nil {
			l.Names = append(l.Names, n)
		}
		return err
	}
	a, err := parseSeed(text, port)
	if err == nil {
		l.Addrs = append(l.Addrs, a)
	}
	return err
}

// validate refuses entries that conflict with each other.
func (l JoinList) validate() error {
	texts := l.Texts() // the addresses come first
	for i, s := range texts {
		if i > 0 && s == texts[i-1] {
			return joinError(fmt.Sprintf("the join list names %s twice", s),
				"each entry must be a different machine, or the voters would be counted wrong",
				"remove one of the two, or change it to the machine that you meant")
		}
	}
	local := slices.IndexFunc(l.Addrs, func(s netip.AddrPort) bool { return s.Addr().IsLoopback() })
	remote := slices.IndexFunc(l.Addrs, func(s netip.AddrPort) bool { return !s.Addr().IsLoopback() })
	if remote < 0 && len(l.Names) > 0 {
		remote = len(l.Addrs)
	}
	if local >= 0 && remote >= 0 {
		return joinError(fmt.Sprintf("the join list has the loopback address %s together with %s", texts[local], texts[remote]),
			"a loopback address means a different machine on each node",
			"write the host name of that machine, or the address at which the others reach it (ip -brief address)")
	}
	return nil
}

const entryAdvice = "write an IP address or a host name, with or without a port, such as n1.acme.lan, 10.0.0.1:4780 or [fd00::1]:4780"

func parseSeed(text string, port int) (netip.AddrPort, error) {
	a, p, err := splitAddr(text)
	if err != nil {
		return netip.AddrPort{}, joinError(fmt.Sprintf("the join address %q cannot be used", text), err.Error(), entryAdvice)
	}
	if p < 0 {
		p = port
	}
	if p < 1 || p > 65535 {
		return netip.AddrPort{}, portError(text)
	}
	if why, do := rules.Unusable(a); why != "" {
		return netip.AddrPort{}, joinError(fmt.Sprintf("the join address %q cannot be used", text), why, do)
	}
	return netip.AddrPortFrom(a, uint16(p)), nil
}

// splitAddr reads an address with or without a port; the port is -1 if the text has no port.
func splitAddr(text string) (netip.Addr, int, error) {
	if text == "" {
		return netip.Addr{}, 0, errors.New("it is empty")
	}
	host, port := text, -1
	switch rest, bracket := strings.CutPrefix(text, "["); {
	case bracket:
		h, after, ok := strings.Cut(rest, "]")
		if !ok || (after != "" && after[0] != ':') {
			return netip.Addr{}, 0, errors.New("its brackets do not match")
		}
		host = h
		if after != "" {
			p, err := parsePort(after[1:])
			if err != nil {
				return netip.Addr{}, 0, err
			}
			port = p
		}
	case strings.Count(text, ":") == 1:
		h, after, _ := strings.Cut(text, ":")
		p, err := parsePort(after)
		if err != nil {
			return netip.Addr{}, 0, err
		}
		host, port = h, p
	case strings.HasSuffix(text, ":"+strconv.Itoa(BasePort)):
		// fd00::1:4780 is a valid address without a port, but the user hardly ever means that.
		return netip.Addr{}, 0, errors.New("it is unclear whether its last part is a port; an IPv6 address needs brackets before a port")
	}
	a, err := netip.ParseAddr(host)
	if err != nil {
		if strings.ContainsFunc(host, isNameOnlyRune) && !strings.Contains(host, ":") {
			return netip.Addr{}, 0, errors.New("the other nodes need a fixed address, and a name may resolve to another machine later")
		}
		return netip.Addr{}, 0, errors.New("it is not an IP address")
	}
	return a.Unmap(), port, nil
}

// isNameOnlyRune reports whether r can occur in a host name, but not in an IP address.
func isNameOnlyRune(r rune) bool {
	return (r >= 'g' && r <= 'z') || (r >= 'G' && r <= 'Z') || r == '-' || r == '_'
}

func parsePort(text string) (int, error) {
	p, err := strconv.ParseUint(text, 10, 16)
	if err != nil {
		return 0, fmt.Errorf("its port %q is not a number from 1 to 65535", text)
	}
	return int(p), nil
}

func joinError(what, why, do string) error {
	return &problem.Error{Problem: problem.Problem{Code: "join", What: what, Why: why, Do: do}, Err: ErrJoin}
}

func portError(text string) error {
	return joinError(fmt.Sprintf("the join address %q has no usable port", text), "a port must be from 1 to 65535",
		"write the gossip port of that machine, by default "+strconv.Itoa(BasePort))
}

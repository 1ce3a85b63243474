package bootstrap

import (
	"errors"
	"fmt"
	"net/netip"
	"strconv"
	"strings"
)

// A Name is a host name of a join list.
type Name struct {
	Host   string // in lower case, without a final dot
	Port   uint16 // the gossip port
	rooted bool   // it had a final dot, so no search domain is tried
}

// String is the canonical form, such as "n1.acme.lan:4780".
func (n Name) String() string { return n.Host + ":" + strconv.Itoa(int(n.Port)) }

func (n Name) compare(o Name) int { return strings.Compare(n.String(), o.String()) }

func (n Name) queryName() string {
	if n.rooted {
		return n.Host + "."
	}
	return n.Host
}

// Is returns the list's host name that matches a node with this gossip port, in canonical form, or "". called holds the
// node's names, the most important first. A match of the first DNS label is enough if only one entry has that label.
//
// It implements the rule "own name".
func (l JoinList) Is(port int, called ...string) string {
	for _, c := range called {
		c = strings.TrimSuffix(strings.ToLower(strings.TrimSpace(c)), ".")
		var partial []Name
		for _, n := range l.Names {
			switch {
			case int(n.Port) != port:
			case n.Host == c:
				return n.String()
			case firstLabel(n.Host) == firstLabel(c):
				partial = append(partial, n)
			}
		}
		if len(partial) == 1 {
			return partial[0].String()
		}
	}
	return ""
}

func firstLabel(host string) string {
	label, _, _ := strings.Cut(host, ".")
	return label
}

func isDigits(s string) bool { return s != "" && strings.Trim(s, "0123456789") == "" }

// looksLikeName reports whether text is a host name rather than an address. A mistyped address, such as 10.0.0 or
// 10.0.0.1O, does not count as a name: otherwise the node would look it up forever.
func looksLikeName(text string) bool {
	if strings.Contains(text, "://") {
		return true
	}
	if text == "" || text[0] == '[' || strings.Count(text, ":") > 1 {
		return false
	}
	host, _, _ := strings.Cut(text, ":")
	labels := strings.Split(strings.TrimSuffix(host, "."), ".")
	likeIPv4 := len(labels) == 4 && isDigits(labels[0]) && isDigits(labels[1]) && isDigits(labels[2])
	return !isDigits(labels[len(labels)-1]) && !likeIPv4
}

// parseName reads a host name with or without a port.
func parseName(text string, port int) (Name, error) {
	if len(text) > 50 && strings.HasPrefix(strings.ToLower(text), "quorate1-") { // never send a secret to DNS
		return Name{}, joinError("the join list holds a secret", "the list is only for the names or addresses of machines", entryAdvice)
	}
	refuse := func(why error) (Name, error) {
		return Name{}, joinError(fmt.Sprintf("the join address %q cannot be used", text), why.Error(), entryAdvice)
	}
	if strings.Contains(text, "://") {
		return refuse(errors.New("it is a URL"))
	}
	host, after, hasPort := strings.Cut(text, ":")
	host, rooted := strings.CutSuffix(host, ".")
	if err := checkHost(host); err != nil {
		return refuse(err)
	}
	if hasPort {
		var err error
		if port, err = parsePort(after); err != nil {
			return refuse(err)
		}
	}
	if port < 1 || port > 65535 {
		return Name{}, portError(text)
	}
	return Name{Host: strings.ToLower(host), Port: uint16(port), rooted: rooted}, nil
}

func checkHost(host string) error {
	for _, r := range host {
		switch {
		case r >= 'a' && r <= 'z', r >= 'A' && r <= 'Z', r >= '0' && r <= '9', r == '-', r == '_', r == '.':
		case r == ' ' || r == ',' || r == ';':
			return errors.New("it is several entries in one")
		case r > '~':
			return fmt.Errorf("it has the character %+q; write such a name in its xn-- form", r)
		default:
			return fmt.Errorf("a host name cannot have the character %q", r)
		}
	}
	if len(host) > 253 {
		return errors.New("a host name can have 253 characters at most")
	}
	for label := range strings.SplitSeq(host, ".") {
		if label == "" || len(label) > 63 || label[0] == '-' || label[len(label)-1] == '-' {
			return errors.New("each part of a host name must have 1 to 63 characters, and must not begin or end with a dash")
		}
	}
	return nil
}

// parsePool reads what follows "dns:".
func parsePool(text string, port int) (Name, error) {
	if _, err := netip.ParseAddr(text); err == nil || !looksLikeName(text) || strings.HasPrefix(text, "//") {
		return Name{}, joinError(fmt.Sprintf("the join entry %q cannot be used", "dns:"+text), "a host name must follow dns:",
			"write it as in dns:app.acme.lan or dns:app.acme.lan:4780")
	}
	return parseName(text, port)
}

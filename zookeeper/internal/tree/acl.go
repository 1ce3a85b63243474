package tree

import (
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"unique"

	"github.com/quorate/quorate/zookeeper/internal/wire"
)

const (
	mostDigests = 32 // of one connection

	// MostDigestBytes bounds a user's name together with the hash of the password.
	MostDigestBytes = 256

	// mostACLBytes bounds the ACLs that one item makes. The scheme "auth" turns a few bytes into many.
	mostACLBytes = 4 << 20

	mostRemembered = 64 // ACLs for which a session remembers its rights
)

// An ACL is a list of grants. All znodes with the same list share it.
type ACL struct{ handle unique.Handle[string] }

var (
	anyone  = wire.Identity{Scheme: "world", ID: "anyone"}
	openACL = pack([]wire.Grant{{Rights: wire.MayAll, Identity: anyone}})
)

func pack(grants []wire.Grant) ACL { return ACL{unique.Make(string(wire.Writer{}.Grants(grants)))} }

func (a ACL) encoded() string { return a.handle.Value() }

// Grants returns a copy of the list.
func (a ACL) Grants() []wire.Grant { return wire.Read([]byte(a.encoded())).Grants() }

// May reports whether an ACL gives the session one of these rights.
func (s *Session) May(rights wire.Rights, a ACL) bool {
	if a == openACL {
		return true
	}
	has, known := s.rights[a]
	if !known {
		for _, g := range a.Grants() {
			if s.is(g.Identity) {
				has |= g.Rights
			}
		}
		if s.rights == nil || len(s.rights) >= mostRemembered {
			s.rights = map[ACL]wire.Rights{}
		}
		s.rights[a] = has
	}
	return has&rights != 0
}

func (s *Session) is(who wire.Identity) bool {
	if who.Scheme != "ip" {
		return who == anyone || slices.Contains(s.identities, who)
	}
	return slices.ContainsFunc(s.identities, func(me wire.Identity) bool {
		return me.Scheme == "ip" && network(who.ID).Contains(network(me.ID).Addr())
	})
}

// identify adds a digest, "USER:HASH", to the identities.
func (s *Session) identify(digest string) wire.Code {
	me := wire.Identity{Scheme: "digest", ID: digest}
	switch {
	case slices.Contains(s.identities, me):
	case len(s.identities) > mostDigests || len(digest) > MostDigestBytes:
		return wire.AuthFailed
	default:
		s.identities, s.rights = append(s.identities, me), nil
	}
	return wire.OK
}

// network reads "ADDRESS" or "ADDRESS/BITS". It takes only the standard spelling of an address, since
// versions of Go differ in what else they take. The result is not valid for any other text.
func network(id string) netip.Prefix {
	address, bits, hasBits := strings.Cut(id, "/")
	a, err := netip.ParseAddr(address)
	if err != nil || a.String() != address || a.Zone() != "" {
		return netip.Prefix{}
	}
	if !hasBits {
		return netip.PrefixFrom(a, a.BitLen())
	}
	n, err := strconv.ParseUint(bits, 10, 8)
	if err != nil {
		return netip.Prefix{}
	}
	return netip.PrefixFrom(a, int(n))
}

// Offered reports whether an ACL may name this identity.
func Offered(who wire.Identity) bool {
	switch who.Scheme {
	case "digest":
		_, hash, _ := strings.Cut(who.ID, ":")
		return hash != "" && !strings.Contains(hash, ":")
	case "ip":
		return network(who.ID).IsValid()
	}
	return who == anyone
}

// resolve checks the ACL that a client has sent, and replaces "auth" with the client's digests.
func (s *step) resolve(asked []wire.Grant) (ACL, bool) {
	var grants []wire.Grant
	seen := map[wire.Grant]bool{}
	for _, g := range asked {
		if seen[g] {
			continue
		}
		seen[g] = true
		var meant []wire.Identity
		if g.Scheme == "auth" {
			meant = slices.DeleteFunc(s.session.Identities(), func(me wire.Identity) bool { return me.Scheme != "digest" })
		} else if Offered(g.Identity) {
			meant = []wire.Identity{g.Identity}
		}
		for _, who := range meant {
			grants = append(grants, wire.Grant{Rights: g.Rights, Identity: who})
			s.aclBytes += 12 + len(who.Scheme) + len(who.ID)
		}
		if len(meant) == 0 || s.aclBytes > mostACLBytes {
			return ACL{}, false
		}
	}
	return pack(grants), len(grants) > 0
}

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
	maxDigests = 32 // of one connection

	// MaxDigestBytes bounds a user's name together with the hash of the password.
	MaxDigestBytes = 256

	// maxACLBytes bounds the ACLs that one item makes. The scheme "auth" turns a few bytes into many.
	maxACLBytes = 4 << 20

	maxCachedACLs = 64 // ACLs for which a session remembers its rights
)

// An ACL is a list of grants. All znodes with the same list share it.
type ACL struct{ handle unique.Handle[string] }

var (
	anyone  = wire.Identity{Scheme: "world", ID: "anyone"}
	openACL = internACL([]wire.Grant{{Rights: wire.MayAll, Identity: anyone}})
)

func internACL(grants []wire.Grant) ACL {
	return ACL{unique.Make(string(wire.Writer{}.Grants(grants)))}
}

func (a ACL) encoded() string { return a.handle.Value() }

// Grants returns a copy of the list.
func (a ACL) Grants() []wire.Grant { return wire.NewReader([]byte(a.encoded())).Grants() }

// May reports whether an ACL gives the session one of these rights.
func (s *Session) May(rights wire.Rights, a ACL) bool {
	if a == openACL {
		return true
	}
	has, known := s.rights[a]
	if !known {
		for _, g := range a.Grants() {
			if s.matches(g.Identity) {
				has |= g.Rights
			}
		}
		if s.rights == nil || len(s.rights) >= maxCachedACLs {
			s.rights = map[ACL]wire.Rights{}
		}
		s.rights[a] = has
	}
	return has&rights != 0
}

func (s *Session) matches(id wire.Identity) bool {
	if id.Scheme != "ip" {
		return id == anyone || slices.Contains(s.identities, id)
	}
	return slices.ContainsFunc(s.identities, func(own wire.Identity) bool {
		return own.Scheme == "ip" && parseNetwork(id.ID).Contains(parseNetwork(own.ID).Addr())
	})
}

// addDigest adds a digest, "USER:HASH", to the identities.
func (s *Session) addDigest(digest string) wire.Code {
	own := wire.Identity{Scheme: "digest", ID: digest}
	switch {
	case slices.Contains(s.identities, own):
	case len(s.identities) > maxDigests || len(digest) > MaxDigestBytes:
		return wire.AuthFailed
	default:
		s.identities, s.rights = append(s.identities, own), nil
	}
	return wire.OK
}

// parseNetwork reads "ADDRESS" or "ADDRESS/BITS". It takes only the standard spelling of an address, since
// versions of Go differ in what else they take. The result is not valid for any other text.
func parseNetwork(id string) netip.Prefix {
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

// IsSupported reports whether an ACL may name this identity.
func IsSupported(id wire.Identity) bool {
	switch id.Scheme {
	case "digest":
		_, hash, _ := strings.Cut(id.ID, ":")
		return hash != "" && !strings.Contains(hash, ":")
	case "ip":
		return parseNetwork(id.ID).IsValid()
	}
	return id == anyone
}

// resolveACL checks the ACL that a client has sent, and replaces "auth" with the client's digests.
func (s *step) resolveACL(requested []wire.Grant) (ACL, bool) {
	var grants []wire.Grant
	seen := map[wire.Grant]bool{}
	for _, g := range requested {
		if seen[g] {
			continue
		}
		seen[g] = true
		var expanded []wire.Identity
		if g.Scheme == "auth" {
			expanded = slices.DeleteFunc(s.session.Identities(), func(own wire.Identity) bool { return own.Scheme != "digest" })
		} else if IsSupported(g.Identity) {
			expanded = []wire.Identity{g.Identity}
		}
		for _, id := range expanded {
			grants = append(grants, wire.Grant{Rights: g.Rights, Identity: id})
			s.aclBytes += 12 + len(id.Scheme) + len(id.ID)
		}
		if len(expanded) == 0 || s.aclBytes > maxACLBytes {
			return ACL{}, false
		}
	}
	return internACL(grants), len(grants) > 0
}

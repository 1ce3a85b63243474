package zookeeper

import (
	"crypto/fips140"
	"crypto/sha1"
	"encoding/base64"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/zookeeper/internal/tree"
	"github.com/quorate/quorate/zookeeper/internal/wire"
)

// replacements maps unsupported identities to those that get their rights. A key is "SCHEME:ID", or "SCHEME" for all
// identities of that scheme.
type replacements map[string]wire.Identity

// parseReplacements reads rules of the form "OLD=NEW". No error repeats NEW, which may have a password.
func parseReplacements(rules []string) (replacements, error) {
	all := replacements{}
	for _, rule := range rules {
		bad := func(why string) error {
			return refuse(ErrSource, "a replacement of ACLs cannot be used", why,
				"write it like --replace-acl sasl:kafka=digest:USER:PASSWORD; after = may also stand ip:10.0.0.0/8 or world:anyone")
		}
		at := len(rule) // the name of a certificate and a password may have an = too
		for _, scheme := range []string{"=world:", "=digest:", "=ip:"} {
			if i := strings.Index(rule, scheme); i >= 0 {
				at = min(at, i)
			}
		}
		if at == len(rule) {
			return nil, bad("it has no = that is followed by world:, digest: or ip:")
		}
		old := strings.TrimSpace(rule[:at])
		oldScheme, _, _ := strings.Cut(old, ":")
		scheme, id, _ := strings.Cut(strings.TrimSpace(rule[at+1:]), ":")
		if _, secret, _ := strings.Cut(id, ":"); scheme == "digest" && secret != "" && !isHash(secret) {
			if fips140.Enforced() {
				return nil, bad("FIPS forbids the SHA-1 that makes a digest of a password")
			}
			id = digest(id)
		}
		to := wire.Identity{Scheme: scheme, ID: id}
		switch former, twice := all[old]; {
		case oldScheme == "":
			return nil, bad("it names no scheme before the =")
		case oldScheme == "world" || oldScheme == "digest":
			return nil, bad("ACLs of the scheme " + oldScheme + " are kept as they are")
		case !tree.IsSupported(to):
			return nil, bad(fmt.Sprintf("what should replace %q is not an identity of the scheme %s", old, scheme))
		case twice && former != to:
			return nil, bad(fmt.Sprintf("%q is replaced twice", old))
		}
		all[old] = to
	}
	return all, nil
}

// isHash reports whether text is a digest's hash, as getAcl shows it, rather than a password.
func isHash(text string) bool {
	sum, err := base64.StdEncoding.DecodeString(text)
	return err == nil && len(sum) == sha1.Size
}

// replaceACL returns an ACL with the same rights for supported identities. Those without a rule go into c.unmapped.
func (c *copier) replaceACL(path string, grants []wire.Grant) (kept []wire.Grant) {
	if !slices.ContainsFunc(grants, func(g wire.Grant) bool { return !tree.IsSupported(g.Identity) }) {
		return grants
	}
	c.Replaced++
	for _, g := range grants {
		if name := g.Scheme + ":" + g.ID; !tree.IsSupported(g.Identity) {
			to, ok := c.replacements[name]
			if !ok {
				to, ok = c.replacements[g.Scheme]
			}
			if _, known := c.unmapped[name]; !ok && !known {
				c.unmapped[name] = path
			}
			g.Identity = to
		}
		if !slices.Contains(kept, g) {
			kept = append(kept, g)
		}
	}
	return kept
}

// unmappedError names the identities that have no replacement, each with a znode whose ACL has it.
func unmappedError(unmapped map[string]string) error {
	const maxNamed = 20
	names := slices.Sorted(maps.Keys(unmapped))
	var named []string
	for _, name := range names[:min(len(names), maxNamed)] {
		named = append(named, fmt.Sprintf("%q at %q", name, unmapped[name]))
	}
	if len(names) > maxNamed {
		named = append(named, fmt.Sprint(len(names)-maxNamed, " more"))
	}
	return refuse(ErrSource, "some ACLs cannot be imported", "the port offers only world, digest and ip, and they name "+strings.Join(named, ", "),
		"add --replace-acl "+problem.ShellQuote(names[0]+"=digest:USER:PASSWORD")+
			" for each, and let the clients log in as that user; a scheme alone before the = stands for all its names, "+
			"and ip:NETWORK or world:anyone after it need no login")
}

// isRestricted reports whether an ACL denies any right to a client without a login.
func isRestricted(grants []wire.Grant) bool {
	var open wire.Rights
	for _, g := range grants {
		if g.Scheme == "world" {
			open |= g.Rights
		}
	}
	return open&wire.MayAll != wire.MayAll
}

package pki

import (
	"crypto/x509"
	"slices"
	"testing"
	"time"
)

func TestNotices(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	derive := func(s Secret) *Keys { k, err := Derive(s, "acme"); check(err); return k }
	notice := func(k *Keys, took ...string) *x509.Certificate { c, err := k.Notice(took); check(err); return c }
	leaf := func(k *Keys) *x509.Certificate {
		server, _, err := k.Mint(RoleVoter, 0, time.Time{})
		check(err)
		c, err := x509.ParseCertificate(server.TLS().Certificate[0])
		check(err)
		return c
	}
	secret := NewSecret()
	old := derive(secret)
	fresh := derive(NewSecret())
	stranger := derive(NewSecret())
	both, err := fresh.WithSecondary(secret)
	check(err)

	all := ParseNotices(append(Notices{notice(old)}.With(notice(old, "0a0b0c0d")).With(notice(fresh)).PEM(), old.CAPEM()...))
	if len(all) != 2 || len(both.Retired(all)) != 0 {
		t.Fatalf("%d notices, of which %d are shown while both secrets are trusted", len(all), len(both.Retired(all)))
	}
	shown := fresh.Retired(all)
	if took, ok := old.RetiredBy(shown); !ok || !slices.Equal(took, []string{"0a0b0c0d"}) {
		t.Errorf("the holder of the old secret reads %q, %v", took, ok)
	}
	if _, ok := fresh.RetiredBy([]*x509.Certificate{notice(old), notice(stranger), leaf(fresh)}); ok {
		t.Error("a secret is retired by another secret, or by a leaf")
	}
	if !shown.Signed(leaf(old)) || shown.Signed(leaf(fresh)) || shown.Signed(leaf(stranger)) {
		t.Error("exactly the leaves of the old secret must be known as old")
	}
	if c := shown[0]; c.IsCA || !sameKey(c, old.ca) {
		t.Error("somebody could authenticate with a notice")
	}
	if !both.Covers(old) || !both.Covers(fresh) || fresh.Covers(both) || fresh.Covers(old) {
		t.Error("Covers must be false exactly if a secret is no longer trusted")
	}

	for range 2 * maxNotices {
		all = all.With(notice(derive(NewSecret()), slices.Repeat([]string{"0a0b0c0d"}, 40)...))
	}
	if size := len(all.PEM()); len(all) != maxNotices || size > 6<<10 {
		t.Errorf("%d notices of %d bytes do not fit into a grant", len(all), size)
	}
}

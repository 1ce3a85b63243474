package pki_test

import (
	"crypto/tls"
	"testing"

	"github.com/quorate/quorate/internal/pki"
)

// Two members accept each other exactly if each trusts the secret that the other shows.
func TestAlsoTrusting(t *testing.T) {
	secrets := map[byte]pki.Secret{'a': pki.NewSecret(), 'b': pki.NewSecret(), 'c': pki.NewSecret()}
	files := map[string]pki.Files{}
	for _, state := range []string{"a-", "aa", "ab", "ba", "b-", "ca"} {
		k, err := derive(t, secrets[state[0]].Text(), "acme").WithSecondary(secrets[state[1]])
		if err != nil {
			t.Fatal(err)
		}
		got, second := k.SecretFingerprint(), state[1] != '-' && state[1] != state[0]
		if got != secrets[state[0]].Fingerprint() || (k.Secondary() != nil) != second {
			t.Errorf("%s shows %s and also trusts %v", state, got, k.Secondary())
		}
		files[state] = write(t, k, 0)
	}
	trusts := func(x, y string) bool { return y[0] == x[0] || y[0] == x[1] }
	for x, s := range files {
		for y, c := range files {
			serr, cerr := handshake(t,
				&tls.Config{
					Certificates: []tls.Certificate{pair(t, s.CertFile, s.KeyFile)},
					ClientCAs:    pool(t, s),
					ClientAuth:   tls.RequireAndVerifyClientCert,
				},
				&tls.Config{Certificates: []tls.Certificate{pair(t, c.ClientCertFile, c.ClientKeyFile)}, RootCAs: pool(t, c), ServerName: c.ServerName})
			if got := serr == nil && cerr == nil; got != (trusts(x, y) && trusts(y, x)) {
				t.Errorf("%s calls %s: %v; %v", y, x, cerr, serr)
			}
		}
	}
}

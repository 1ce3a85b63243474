package pki

import (
	"bytes"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"slices"
)

// A notice is a certificate that declares a secret retired. That secret's CA signs it, so only a holder can create one.
// A machine creates it while it still has the secret, and presents it with its own certificate once it no longer trusts
// that secret. A notice certifies the CA's own public key and no role, so nobody can authenticate with it.

const (
	noticeName = "retired secret" // the space keeps it apart from the roles of voters and clients

	// The limits keep all notices within one message of the pairing protocol.
	maxNotices   = 6
	maxTakeOvers = 8
)

// Notices are the notices of one machine, oldest first.
type Notices []*x509.Certificate

// ParseNotices reads the result of [Notices.PEM]. It skips what it cannot read: a lost notice costs only a warning.
func ParseNotices(text []byte) (all Notices) {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if c, err := x509.ParseCertificate(block.Bytes); err == nil && c.Subject.CommonName == noticeName {
			all = all.With(c)
		}
	}
	return all
}

// PEM returns the notices as text.
func (ns Notices) PEM() (text []byte) {
	for _, c := range ns {
		text = append(text, certPEM(c.Raw)...)
	}
	return text
}

// With returns the notices with c as the newest. c replaces an earlier notice about the same secret.
func (ns Notices) With(c *x509.Certificate) Notices {
	ns = append(slices.DeleteFunc(slices.Clone(ns), func(o *x509.Certificate) bool { return sameKey(o, c) }), c)
	return ns[max(0, len(ns)-maxNotices):]
}

func sameKey(a, b *x509.Certificate) bool {
	return bytes.Equal(a.RawSubjectPublicKeyInfo, b.RawSubjectPublicKeyInfo)
}

// Notice creates the notice for k's primary secret. tookOver names the clusters that this one has taken over, oldest
// first. The result is deterministic.
func (k *Keys) Notice(tookOver []string) (*x509.Certificate, error) {
	t := &x509.Certificate{
		SignatureAlgorithm: x509.PureEd25519, SerialNumber: big.NewInt(1), NotBefore: validFrom, NotAfter: validUntil,
		Subject:               pkix.Name{CommonName: noticeName, OrganizationalUnit: tookOver[max(0, len(tookOver)-maxTakeOvers):]},
		BasicConstraintsValid: true,
	}
	der, err := x509.CreateCertificate(nil, t, k.ca, k.ca.PublicKey, caKey(k.seed))
	if err != nil {
		return nil, internalError("make the notice about a secret", err)
	}
	return x509.ParseCertificate(der)
}

// Retired returns the notices about the secrets that k does not trust. Only these may be shown to others.
func (k *Keys) Retired(all Notices) Notices {
	return slices.DeleteFunc(slices.Clone(all), func(c *x509.Certificate) bool {
		return sameKey(c, k.ca) || (k.secondary != nil && sameKey(c, k.secondary.ca))
	})
}

// RetiredBy reports whether certs has a genuine notice for k's primary secret, and returns the clusters that it names.
func (k *Keys) RetiredBy(certs []*x509.Certificate) (tookOver []string, ok bool) {
	for _, c := range certs {
		if c.Subject.CommonName == noticeName && c.CheckSignatureFrom(k.ca) == nil {
			return c.Subject.OrganizationalUnit, true
		}
	}
	return nil, false
}

// Signed reports whether leaf comes from a secret that one of the notices is about.
func (ns Notices) Signed(leaf *x509.Certificate) bool {
	return slices.ContainsFunc(ns, func(c *x509.Certificate) bool {
		return c.CheckSignature(leaf.SignatureAlgorithm, leaf.RawTBSCertificate, leaf.Signature) == nil
	})
}

// Covers reports whether k trusts every secret that prev trusts.
func (k *Keys) Covers(prev *Keys) bool {
	trusts := func(o *Keys) bool {
		return o == nil || o.ca.Equal(k.ca) || (k.secondary != nil && o.ca.Equal(k.secondary.ca))
	}
	return trusts(prev) && trusts(prev.secondary)
}

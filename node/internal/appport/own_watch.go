package appport

import (
	"crypto/x509"
	"encoding/pem"
	"slices"
	"time"
)

// A Dated certificate is one on which a port depends.
type Dated struct {
	File string
	*x509.Certificate
}

// datedIn returns the certificates of a chain that can be parsed. A handshake needs each of them.
func datedIn(file string, chain [][]byte) (all []Dated) {
	for _, der := range chain {
		if c, err := x509.ParseCertificate(der); err == nil {
			all = append(all, Dated{file, c})
		}
	}
	return all
}

// bestCA returns the authority that will admit callers longest. One is enough: an old one often stays in the
// file beside its successor.
func bestCA(file string, text []byte, now time.Time) []Dated {
	var chain [][]byte
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		chain = append(chain, block.Bytes)
	}
	all := datedIn(file, chain)
	slices.SortFunc(all, func(a, b Dated) int { return b.NotAfter.Compare(a.NotAfter) })
	if at := slices.IndexFunc(all, func(c Dated) bool { return !now.Before(c.NotBefore) }); at >= 0 {
		all = all[at:]
	}
	return all[:min(1, len(all))]
}

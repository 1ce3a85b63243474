package appport

import (
	"crypto/x509"
	"encoding/pem"
	"slices"
	"time"
)

// A FileCert is a certificate that a port depends on, with the file that it came from.
type FileCert struct {
	File string
	*x509.Certificate
}

// parseChain returns the certificates of a chain that can be parsed. A handshake needs each of them.
func parseChain(file string, chain [][]byte) (all []FileCert) {
	for _, der := range chain {
		if c, err := x509.ParseCertificate(der); err == nil {
			all = append(all, FileCert{file, c})
		}
	}
	return all
}

// longestValidCA returns the authority that will admit callers longest. One is enough: an old one often stays in the
// file beside its successor.
func longestValidCA(file string, text []byte, now time.Time) []FileCert {
	var chain [][]byte
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		chain = append(chain, block.Bytes)
	}
	all := parseChain(file, chain)
	slices.SortFunc(all, func(a, b FileCert) int { return b.NotAfter.Compare(a.NotAfter) })
	if at := slices.IndexFunc(all, func(c FileCert) bool { return !now.Before(c.NotBefore) }); at >= 0 {
		all = all[at:]
	}
	return all[:min(1, len(all))]
}

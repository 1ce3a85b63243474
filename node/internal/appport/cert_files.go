package appport

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/internal/pki"
)

// LoadTLS returns the TLS of a port with user-supplied certificates. Without caFile, no client certificate is required.
// The files are read at each handshake, since the user renews them. While they are unusable, such as between the
// renewal of a certificate and of its key, their last good content applies.
func LoadTLS(caFile, certFile, keyFile string) (*TLS, error) {
	pair, err := withLastGood(func() (tls.Certificate, error) {
		pair, err := pki.LoadKeyPair(certFile, keyFile)
		if err != nil {
			err = fmt.Errorf("%s with the key %s: %w", certFile, keyFile, err)
		}
		return pair, err
	})
	if err != nil {
		return nil, err
	}
	t := &TLS{Certificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
		good, _ := pair()
		return good, nil
	}}
	checkServerCert := func(time.Time) ([]FileCert, error) {
		good, err := pair()
		return parseChain(certFile, good.Certificate), err
	}
	t.Check = checkServerCert
	if caFile == "" {
		return t, nil
	}
	cas, err := withLastGood(func() ([]byte, error) {
		text, err := pki.ReadFile(caFile)
		if err == nil && !x509.NewCertPool().AppendCertsFromPEM(text) {
			err = fmt.Errorf("%s has no certificate in PEM", caFile)
		}
		return text, err
	})
	if err != nil {
		return nil, err
	}
	t.CAs = func() []byte {
		good, _ := cas()
		return *good
	}
	t.Check = func(now time.Time) ([]FileCert, error) {
		own, badPair := checkServerCert(now)
		good, badCA := cas()
		return append(own, longestValidCA(caFile, *good, now)...), cmp.Or(badPair, badCA)
	}
	return t, nil
}

// withLastGood returns a function that calls read, and returns its last good result and its present error. The first
// read must succeed.
func withLastGood[T any](read func() (T, error)) (func() (*T, error), error) {
	first, err := read()
	var last atomic.Pointer[T]
	last.Store(&first)
	return func() (*T, error) {
		v, err := read()
		if err == nil {
			last.Store(&v)
		}
		return last.Load(), err
	}, err
}

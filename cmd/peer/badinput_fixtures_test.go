//go:build unix

package main

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"io"
	"io/fs"
	"log"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/listen"
)

// occupy binds a loopback port until the returned function is called.
func (s *scenario) occupy(network string, port int) (free func()) {
	s.Helper()
	var c io.Closer
	var err error
	if network == "udp" {
		c, err = net.ListenPacket("udp", loopAddr(port))
	} else {
		c, err = net.Listen("tcp", loopAddr(port))
	}
	s.ok(err)
	s.Cleanup(func() { c.Close() })
	return func() { c.Close() }
}

// foreignServer is a web server where a node's cluster RPC should be. It returns the
// gossip address that goes with it.
func (s *scenario) foreignServer(c *tls.Config) string {
	s.Helper()
	base := freePorts(s.T)
	l, err := net.Listen("tcp", loopAddr(base+1))
	s.ok(err)
	web := &http.Server{TLSConfig: c, Handler: http.NotFoundHandler(), ErrorLog: log.New(io.Discard, "", 0)}
	go func() {
		if c != nil {
			web.ServeTLS(l, "", "")
		} else {
			web.Serve(l)
		}
	}()
	s.Cleanup(func() { web.Close() })
	return loopAddr(base)
}

// forwardingAddr is an address that leads to b, as a balancer or a virtual IP does.
func (s *scenario) forwardingAddr(b *testNode) string {
	s.Helper()
	base := freePorts(s.T)
	l, err := net.Listen("tcp", loopAddr(base+1))
	s.ok(err)
	s.Cleanup(func() { l.Close() })
	go func() {
		for {
			in, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer in.Close()
				out, err := net.Dial("tcp", loopAddr(b.port+1))
				if err != nil {
					return
				}
				defer out.Close()
				go func() {
					io.Copy(out, in)
					out.Close()
				}()
				io.Copy(in, out)
			}()
		}
	}()
	return loopAddr(base)
}

// authority is a user-provided CA.
type authority struct {
	s    *scenario
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
	pem  string
}

func (s *scenario) authority(name string) *authority {
	s.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	s.ok(err)
	t := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: name},
		NotBefore: time.Now().Add(-48 * time.Hour), NotAfter: time.Now().Add(48000 * time.Hour),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign}
	der, err := x509.CreateCertificate(rand.Reader, t, t, key.Public(), key)
	s.ok(err)
	cert, err := x509.ParseCertificate(der)
	s.ok(err)
	return &authority{s, cert, key, pemOf("CERTIFICATE", der)}
}

func pemOf(kind string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
}

// leaf is a member's certificate and key.
func (a *authority) leaf(notAfter time.Time) (cert, key string) {
	a.s.Helper()
	k, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	a.s.ok(err)
	t := &x509.Certificate{SerialNumber: big.NewInt(2), Subject: pkix.Name{CommonName: "member"},
		DNSNames: []string{"peer.example"}, NotBefore: time.Now().Add(-24 * time.Hour), NotAfter: notAfter,
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}}
	der, err := x509.CreateCertificate(rand.Reader, t, a.cert, k.Public(), a.key)
	a.s.ok(err)
	kder, err := x509.MarshalPKCS8PrivateKey(k)
	a.s.ok(err)
	return pemOf("CERTIFICATE", der), pemOf("PRIVATE KEY", kder)
}

// certify configures the node with a leaf certificate issued by signer, and with ca to verify its peers.
func (tn *testNode) certify(ca, signer *authority, notAfter time.Time) {
	tn.s.Helper()
	cert, key := signer.leaf(notAfter)
	tn.conf["tls"] = fmt.Sprintf("{ca_file: %s, cert_file: %s, key_file: %s, server_name: peer.example}",
		tn.write("ca.pem", ca.pem, 0o644), tn.write("cert.pem", cert, 0o644), tn.write("key.pem", key, 0o600))
	tn.s.vars["cert"], tn.s.vars["key"] = filepath.Join(tn.dir, "cert.pem"), filepath.Join(tn.dir, "key.pem")
}

// farExpiry is when valid certificates expire.
func farExpiry() time.Time { return time.Now().Add(24000 * time.Hour) }

// foreignTLS is a TLS configuration with a certificate that is not the cluster's.
func (s *scenario) foreignTLS() *tls.Config {
	web := httptest.NewUnstartedServer(nil)
	defer web.Close()
	web.StartTLS()
	return web.TLS.Clone()
}

// copyData makes to's data directory a copy of from's.
func (s *scenario) copyData(from, to string) {
	s.Helper()
	s.ok(os.RemoveAll(to))
	s.ok(os.CopyFS(to, os.DirFS(from)))
	s.ok(filepath.WalkDir(to, func(path string, e fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case e.IsDir():
			return os.Chmod(path, 0o700)
		default:
			return os.Chmod(path, 0o600)
		}
	}))
}

// freePorts reserves three consecutive ports and returns the first.
func freePorts(t *testing.T) int {
	t.Helper()
	first, release, err := listen.ReservePorts(3)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(release)
	return first
}

type syncBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (s *syncBuffer) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.b.Write(p)
}

func (s *syncBuffer) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.b.String()
}

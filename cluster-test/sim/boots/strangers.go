//go:build linux && amd64

package boots

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"math/big"
	"net"
	"net/http"
	"time"

	"github.com/quorate/quorate/node"
)

func oneName(b *boot) {
	all := b.fleet(3)
	all[1].Config["name"] = all[0].Name
	for _, m := range all[:2] {
		m.want.Shows = []string{"name-twice"}
	}
	b.start(500*time.Millisecond, all...)
	b.form()
}

// outsider: a node that does not belong to the cluster never gets in, and does not disturb the
// others. Half of the time it is on their join list.
func outsider(b *boot) {
	all := b.add(4, 3, 3+b.rand.IntN(2))
	out := all[3]
	out.list, out.want = "the outsider's", Want{Else: []string{"seed-other-secret"}}
	switch b.variant % 3 {
	case 0:
		out.write("secret", node.NewSecret()+"\n")
	case 1:
		out.Config["cluster"] = "acne"
	case 2:
		out.Config["secret_file"] += ".lost"
		out.want = Want{Exit: 78}
	}
	b.start(500*time.Millisecond, all...)
	b.form()
}

const (
	memberCN   = "member"
	memberName = "peer.example"
)

// certificates: all nodes use certificates from an external CA. One node is refused by the others,
// and refuses them, and all say why.
func certificates(b *boot) {
	ca, other := b.authority("ours"), b.authority("another")
	all := b.add(4, 3, 3)
	later := time.Now().Add(1000 * time.Hour)
	for _, m := range all {
		m.certify(ca, ca.leaf(memberCN, memberName, later), memberName)
	}
	out, why := all[3], "seed-other-secret"
	switch b.variant % 5 {
	case 0:
		out.certify(ca, ca.leaf(memberCN, memberName, time.Now().Add(-time.Hour)), memberName)
		why = "seed-dates"
	case 1:
		out.certify(other, other.leaf(memberCN, memberName, later), memberName)
	case 2:
		out.certify(ca, ca.leaf(memberCN, "web.example", later), "web.example")
	case 3:
		out.certify(ca, ca.leaf("web", memberName, later), memberName)
		out.Config["tls"] = out.Config["tls"][:len(out.Config["tls"])-2] + ", web]}"
	case 4:
		b.start(500*time.Millisecond, all[:3]...)
		b.form()
		b.do(func() error { out.Start(func() {}); return out.Run(b.plain) })
		return
	}
	out.list, out.want = "the outsider's", Want{Else: []string{why}}
	for _, m := range all[:3] {
		m.want.Shows = []string{why}
	}
	b.start(500*time.Millisecond, all...)
	b.form()
}

// plain asks the ports of a member without a certificate, and without TLS.
func (b *boot) plain() error {
	for _, port := range []uint16{uint16(port(0) + 1), uint16(port(0) + 2)} {
		for _, scheme := range []string{"http", "https"} {
			c, err := net.Dial("tcp", fmt.Sprint(address(0), ":", port))
			if err != nil {
				return err
			}
			if scheme == "https" {
				c = tls.Client(c, &tls.Config{InsecureSkipVerify: true})
			}
			c.SetDeadline(time.Now().Add(patience))
			_, err = fmt.Fprintf(c, "GET /version HTTP/1.1\r\nHost: member\r\nConnection: close\r\n\r\n")
			text := []byte{}
			if err == nil {
				text, err = io.ReadAll(io.LimitReader(c, 1<<10))
			}
			c.Close()
			b.note("%s to port %d: %q, %v", scheme, port, text, err)
			// A TLS server may answer a plain request with a note that it needs TLS.
			if answer := fmt.Sprintf("HTTP/1.1 %d", http.StatusBadRequest); len(text) > 0 && (scheme == "https" || (string(text[:len(answer)]) != answer && string(text[:len(answer)]) != "HTTP/1.0 400")) {
				return fmt.Errorf("%w: %s without a certificate is answered at port %d: %q", errOpen, scheme, port, text)
			}
		}
	}
	return nil
}

// An authority signs certificates.
type authority struct {
	b    *boot
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

func (b *boot) authority(name string) authority {
	a := authority{b: b, cert: &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: name}, NotBefore: time.Now().Add(-48 * time.Hour), NotAfter: time.Now().Add(2000 * time.Hour),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign}}
	b.do(func() (err error) {
		a.key, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		return err
	})
	a.cert = a.sign(a.cert, a.cert, a.key)
	return a
}

// sign returns the certificate as it is read by others.
func (a authority) sign(c, parent *x509.Certificate, key *ecdsa.PrivateKey) *x509.Certificate {
	a.b.do(func() error {
		der, err := x509.CreateCertificate(rand.Reader, c, parent, key.Public(), a.key)
		if err != nil {
			return err
		}
		c, err = x509.ParseCertificate(der)
		return err
	})
	return c
}

// leaf is a member's certificate and key.
func (a authority) leaf(cn, name string, end time.Time) tls.Certificate {
	key := (*ecdsa.PrivateKey)(nil)
	a.b.do(func() (err error) {
		key, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		return err
	})
	cert := a.sign(&x509.Certificate{SerialNumber: big.NewInt(2), Subject: pkix.Name{CommonName: cn}, DNSNames: []string{name}, NotBefore: time.Now().Add(-24 * time.Hour), NotAfter: end,
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}}, a.cert, key)
	return tls.Certificate{Certificate: [][]byte{cert.Raw}, PrivateKey: key}
}

// certify gives a machine certificates of its own, and that authority to check
// others by.
func (m *machine) certify(ca authority, leaf tls.Certificate, name string) {
	m.b.do(func() error {
		key, err := x509.MarshalPKCS8PrivateKey(leaf.PrivateKey)
		file := func(name, kind string, der []byte) string {
			return m.write(name, string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})))
		}
		m.Config["tls"] = fmt.Sprintf("{ca_file: %s, cert_file: %s, key_file: %s, server_name: %s, allowed_cns: [%s]}",
			file("ca.pem", "CERTIFICATE", ca.cert.Raw), file("cert.pem", "CERTIFICATE", leaf.Certificate[0]), file("key.pem", "PRIVATE KEY", key), name, memberCN)
		return errors.Join(err, m.b.err)
	})
}

//go:build unix

package pki_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"io/fs"
	"math/big"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/pki"
)

// An issuer is a user-supplied CA.
type issuer struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

const day = 24 * time.Hour

// issue creates a certificate, applying change to the template first. It is self-signed if parent is nil.
func issue(t testing.TB, parent *issuer, change func(*x509.Certificate)) *issuer {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	c := &x509.Certificate{
		SerialNumber: big.NewInt(now.UnixNano()), Subject: pkix.Name{CommonName: "box1"}, DNSNames: []string{"peer.corp", "box1.corp"},
		NotBefore: now.Add(-100 * day), NotAfter: now.Add(265 * day), KeyUsage: x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		BasicConstraintsValid: true,
	}
	if change != nil {
		change(c)
	}
	by := &issuer{c, key}
	if parent != nil {
		by = parent
	}
	der, err := x509.CreateCertificate(rand.Reader, c, by.cert, key.Public(), by.key)
	if err != nil {
		t.Fatal(err)
	}
	if c, err = x509.ParseCertificate(der); err != nil {
		t.Fatal(err)
	}
	return &issuer{c, key}
}

func authority(name string) func(*x509.Certificate) {
	return func(c *x509.Certificate) {
		c.Subject.CommonName = name
		c.DNSNames = nil
		c.ExtKeyUsage = nil
		c.IsCA = true
		c.KeyUsage = x509.KeyUsageCertSign
		c.NotAfter = now.Add(3650 * day)
	}
}

// site is a directory with a custom CA and valid certificate files.
type site struct {
	testing.TB
	dir string
	ca  *issuer
}

func newSite(t testing.TB) (site, pki.CustomCerts) {
	b := site{t, t.TempDir(), issue(t, nil, authority("corp CA"))}
	o := pki.CustomCerts{CAFile: b.certs("ca", b.ca), ServerName: "peer.corp"}
	o.CertFile, o.KeyFile = b.pair("box", issue(t, b.ca, nil))
	return b, o
}

func (b site) put(name string, text []byte) string {
	path := filepath.Join(b.dir, name)
	if err := os.WriteFile(path, text, 0o600); err != nil {
		b.Fatal(err)
	}
	return path
}

func (b site) certs(name string, of ...*issuer) string {
	var text []byte
	for _, i := range of {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: i.cert.Raw})...)
	}
	return b.put(name, text)
}

func (b site) pair(name string, of ...*issuer) (cert, key string) {
	der, err := x509.MarshalPKCS8PrivateKey(of[0].key)
	if err != nil {
		b.Fatal(err)
	}
	return b.certs(name+".pem", of...), b.put(name+".key", pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))
}

func TestCheckCustom(t *testing.T) {
	only := func(u x509.ExtKeyUsage) func(*x509.Certificate) {
		return func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{u} }
	}
	ended := func(c *x509.Certificate) { c.NotAfter = now.Add(-day) }
	tests := []struct {
		name   string
		mutate func(b site, o *pki.CustomCerts)
		code   string // of the error; "" = accepted
		is     error
		text   string // a part of the error or problem
		prob   string // code of the problem that comes with acceptance
	}{
		{name: "good, one pair", mutate: func(site, *pki.CustomCerts) {}},
		{name: "good, two pairs, client without names", mutate: func(b site, o *pki.CustomCerts) {
			o.CertFile, o.KeyFile = b.pair("s", issue(b, b.ca, only(x509.ExtKeyUsageServerAuth)))
			o.ClientCertFile, o.ClientKeyFile = b.pair("c", issue(b, b.ca, func(c *x509.Certificate) {
				c.DNSNames, c.ExtKeyUsage = nil, []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
			}))
		}},
		{name: "good, through an intermediate", mutate: func(b site, o *pki.CustomCerts) {
			mid := issue(b, b.ca, authority("corp issuing CA"))
			o.CertFile, o.KeyFile = b.pair("x", issue(b, mid, nil), mid)
		}},
		{name: "good, two CAs in the file", mutate: func(b site, o *pki.CustomCerts) {
			o.CAFile = b.certs("cas", issue(b, nil, authority("old CA")), b.ca)
		}},
		{name: "good, common name allowed", mutate: func(_ site, o *pki.CustomCerts) { o.AllowedCNs = []string{"box0", "box1"} }},
		{name: "good, wildcard", mutate: func(b site, o *pki.CustomCerts) {
			o.CertFile, o.KeyFile = b.pair("x", issue(b, b.ca, func(c *x509.Certificate) { c.DNSNames = []string{"*.corp"} }))
		}},

		{name: "CA is not set", code: "cert-config", is: pki.ErrCustomCert, mutate: func(_ site, o *pki.CustomCerts) { o.CAFile = "" }},
		{name: "key is not set", code: "cert-config", is: pki.ErrCustomCert, mutate: func(_ site, o *pki.CustomCerts) { o.KeyFile = "" }},
		{
			name:   "client key is not set",
			code:   "cert-config",
			is:     pki.ErrCustomCert,
			text:   "both are required",
			mutate: func(_ site, o *pki.CustomCerts) { o.ClientCertFile = o.CertFile },
		},
		{name: "CA is not there", code: "cert-file", is: fs.ErrNotExist, text: "nowhere",
			mutate: func(_ site, o *pki.CustomCerts) { o.CAFile = "/nowhere/ca" }},
		{name: "certificate is not there", code: "cert-file", is: fs.ErrNotExist, mutate: func(_ site, o *pki.CustomCerts) { o.CertFile += ".x" }},
		{name: "key is not there", code: "cert-file", is: fs.ErrNotExist, mutate: func(_ site, o *pki.CustomCerts) { o.KeyFile += ".x" }},
		{name: "client key is not there", code: "cert-file", is: fs.ErrNotExist, mutate: func(_ site, o *pki.CustomCerts) {
			o.ClientCertFile, o.ClientKeyFile = o.CertFile, "/nowhere/key"
		}},
		{name: "certificate is a directory", code: "cert-file", text: "is a directory", mutate: func(b site, o *pki.CustomCerts) { o.CertFile = b.dir }},
		{name: "key is open to others", code: "file-mode", is: pki.ErrMode, text: "chmod 0600", mutate: func(b site, o *pki.CustomCerts) {
			if err := os.Chmod(o.KeyFile, 0o644); err != nil {
				b.Fatal(err)
			}
		}},
		{
			name:   "CA in DER",
			code:   "cert-format",
			is:     pki.ErrCustomCert,
			text:   "openssl x509",
			mutate: func(b site, o *pki.CustomCerts) { o.CAFile = b.put("ca.der", b.ca.cert.Raw) },
		},
		{name: "CA with a byte order mark", code: "cert-format", is: pki.ErrCustomCert, text: "byte order mark", mutate: func(b site, o *pki.CustomCerts) {
			o.CAFile = b.put("ca", append([]byte("\ufeff"), read(b, o.CAFile)...))
		}},
		{name: "key in UTF-16", code: "cert-format", is: pki.ErrCustomCert, text: "UTF-16", mutate: func(b site, o *pki.CustomCerts) {
			o.KeyFile = b.put("x.key", []byte(utf16LE("\ufeff"+string(read(b, o.KeyFile)))))
		}},
		{name: "certificate damaged", code: "cert-format", is: pki.ErrCustomCert, text: "corrupt", mutate: func(b site, o *pki.CustomCerts) {
			o.CertFile = b.put("x", []byte("-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"))
		}},
		{name: "key file as certificate", code: "cert-format", is: pki.ErrCustomCert, mutate: func(_ site, o *pki.CustomCerts) { o.CertFile = o.KeyFile }},
		{name: "certificate file as key", code: "cert-pair", is: pki.ErrCustomCert, mutate: func(_ site, o *pki.CustomCerts) { o.KeyFile = o.CertFile }},
		{name: "key of another", code: "cert-pair", is: pki.ErrCustomCert, text: "not a pair", mutate: func(b site, o *pki.CustomCerts) {
			_, o.KeyFile = b.pair("x", issue(b, b.ca, nil))
		}},
		{name: "key with a passphrase", code: "cert-passphrase", is: pki.ErrCustomCert, text: "openssl pkey", mutate: func(b site, o *pki.CustomCerts) {
			o.KeyFile = b.put("x.key", pem.EncodeToMemory(&pem.Block{Type: "ENCRYPTED PRIVATE KEY", Bytes: []byte{1}}))
		}},
		{name: "key with an old passphrase", code: "cert-passphrase", is: pki.ErrCustomCert, mutate: func(b site, o *pki.CustomCerts) {
			o.KeyFile = b.put("x.key",
				pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Headers: map[string]string{"Proc-Type": "4,ENCRYPTED"}, Bytes: []byte{1}}))
		}},
		{name: "CA is no CA", code: "cert-ca", is: pki.ErrCustomCert, text: "box1", mutate: func(_ site, o *pki.CustomCerts) { o.CAFile = o.CertFile }},
		{name: "signed by another CA", code: "cert-chain", is: pki.ErrCustomCert, text: "other CA", mutate: func(b site, o *pki.CustomCerts) {
			o.CertFile, o.KeyFile = b.pair("x", issue(b, issue(b, nil, authority("other CA")), nil))
		}},
		{name: "signed by another CA of the same name", code: "cert-chain", is: pki.ErrCustomCert, mutate: func(b site, o *pki.CustomCerts) {
			o.CertFile, o.KeyFile = b.pair("x", issue(b, issue(b, nil, authority("corp CA")), nil))
		}},
		{name: "intermediate is missing", code: "cert-chain", is: pki.ErrCustomCert, text: "intermediate", mutate: func(b site, o *pki.CustomCerts) {
			o.CertFile, o.KeyFile = b.pair("x", issue(b, issue(b, b.ca, authority("corp issuing CA")), nil))
		}},
		{name: "client's signed by another CA", code: "cert-chain", is: pki.ErrCustomCert, mutate: func(b site, o *pki.CustomCerts) {
			o.ClientCertFile, o.ClientKeyFile = b.pair("x", issue(b, issue(b, nil, authority("other CA")), nil))
		}},
		{name: "one pair, not for clients", code: "cert-usage", is: pki.ErrCustomCert, text: "clientAuth", mutate: func(b site, o *pki.CustomCerts) {
			o.CertFile, o.KeyFile = b.pair("x", issue(b, b.ca, only(x509.ExtKeyUsageServerAuth)))
		}},
		{name: "one pair, not for servers", code: "cert-usage", is: pki.ErrCustomCert, text: "serverAuth", mutate: func(b site, o *pki.CustomCerts) {
			o.CertFile, o.KeyFile = b.pair("x", issue(b, b.ca, only(x509.ExtKeyUsageClientAuth)))
		}},
		{name: "client's pair not for clients", code: "cert-usage", is: pki.ErrCustomCert, mutate: func(b site, o *pki.CustomCerts) {
			o.ClientCertFile, o.ClientKeyFile = b.pair("x", issue(b, b.ca, only(x509.ExtKeyUsageServerAuth)))
		}},
		{name: "the CA may not sign for servers", code: "cert-usage", is: pki.ErrCustomCert, mutate: func(b site, o *pki.CustomCerts) {
			mid := issue(b, b.ca, func(c *x509.Certificate) {
				authority("client CA")(c)
				only(x509.ExtKeyUsageClientAuth)(c)
			})
			o.CertFile, o.KeyFile = b.pair("x", issue(b, mid, nil), mid)
		}},
		{
			name:   "no server name set",
			code:   "cert-name",
			is:     pki.ErrCustomCert,
			text:   "peer.corp, box1.corp",
			mutate: func(_ site, o *pki.CustomCerts) { o.ServerName = "" },
		},
		{
			name:   "another server name",
			code:   "cert-name",
			is:     pki.ErrCustomCert,
			text:   "peer.corp, box1.corp",
			mutate: func(_ site, o *pki.CustomCerts) { o.ServerName = "peer.acme" },
		},
		{name: "no name in the certificate", code: "cert-name", is: pki.ErrCustomCert, text: "no DNS name", mutate: func(b site, o *pki.CustomCerts) {
			o.CertFile, o.KeyFile = b.pair("x", issue(b, b.ca, func(c *x509.Certificate) { c.DNSNames = nil }))
		}},
		{
			name:   "common name not allowed",
			code:   "cert-cn",
			is:     pki.ErrCustomCert,
			text:   `"box1"`,
			mutate: func(_ site, o *pki.CustomCerts) { o.AllowedCNs = []string{"voter"} },
		},
		{name: "client's common name not allowed", code: "cert-cn", is: pki.ErrCustomCert, text: `"c"`, mutate: func(b site, o *pki.CustomCerts) {
			o.ClientCertFile, o.ClientKeyFile = b.pair("c", issue(b, b.ca, func(c *x509.Certificate) { c.Subject.CommonName = "c" }))
			o.AllowedCNs = []string{"box1"}
		}},

		{name: "ended", prob: "cert-expired", text: "timedatectl", mutate: func(b site, o *pki.CustomCerts) {
			o.CertFile, o.KeyFile = b.pair("x", issue(b, b.ca, ended))
		}},
		{name: "not yet valid", prob: "cert-not-yet-valid", text: "timedatectl", mutate: func(b site, o *pki.CustomCerts) {
			o.CertFile, o.KeyFile = b.pair("x", issue(b, b.ca, func(c *x509.Certificate) { c.NotBefore = now.Add(day) }))
		}},
		{name: "ends soon", prob: "cert-expires-soon", mutate: func(b site, o *pki.CustomCerts) {
			o.CertFile, o.KeyFile = b.pair("x", issue(b, b.ca, func(c *x509.Certificate) { c.NotBefore, c.NotAfter = now.Add(-700*day), now.Add(29*day) }))
		}},
		{name: "short life by design", mutate: func(b site, o *pki.CustomCerts) {
			o.CertFile, o.KeyFile = b.pair("x",
				issue(b, b.ca, func(c *x509.Certificate) { c.NotBefore, c.NotAfter = now.Add(-12*time.Hour), now.Add(12*time.Hour) }))
		}},
		{name: "client's ended", prob: "cert-expired", mutate: func(b site, o *pki.CustomCerts) {
			o.ClientCertFile, o.ClientKeyFile = b.pair("x", issue(b, b.ca, ended))
		}},
		{name: "the CA ended", prob: "cert-expired", text: "old CA", mutate: func(b site, o *pki.CustomCerts) {
			old := issue(b, nil, func(c *x509.Certificate) { authority("old CA")(c); c.NotAfter = now.Add(-day) })
			o.CAFile = b.certs("oldca", old)
			o.CertFile, o.KeyFile = b.pair("x", issue(b, old, nil))
		}},
		{name: "ended before its CA began", code: "cert-chain", is: pki.ErrCustomCert, mutate: func(b site, o *pki.CustomCerts) {
			o.CertFile, o.KeyFile = b.pair("x", issue(b, b.ca, func(c *x509.Certificate) { c.NotBefore, c.NotAfter = now.Add(-200*day), now.Add(-150*day) }))
		}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			b, o := newSite(t)
			tt.mutate(b, &o)
			f, problems, err := pki.CheckCustom(o, now)
			if tt.code != "" {
				p := wantProblem(t, err, tt.code, tt.is)
				if !strings.Contains(p.String(), tt.text) {
					t.Errorf("%q does not say %q", p, tt.text)
				}
				if f.CertFile != "" || problems != nil {
					t.Error("files or problems beside an error")
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			if tt.prob == "" && len(problems) > 0 {
				t.Errorf("problems %v", problems)
			}
			if tt.prob != "" {
				if len(problems) != 1 || problems[0].Code != tt.prob || !strings.Contains(problems[0].String(), tt.text) {
					t.Fatalf("problems %+v, want one %s that says %q", problems, tt.prob, tt.text)
				}
				wantComplete(t, problems[0])
				if tt.prob == "cert-expired" && !f.NotAfter.Equal(now.Add(-day).Truncate(time.Second)) {
					t.Errorf("ended at %s", f.NotAfter)
				}
				return
			}
			// What is accepted works with etcd.
			server, client := stacks[1].server(t, f), stacks[1].client(t, f)
			server.Time = func() time.Time { return now }
			client.Time = server.Time
			if s, c := handshake(t, server, client); s != nil || c != nil {
				t.Errorf("accepted, but server: %v, client: %v", s, c)
			}
		})
	}
}

// The files derived from a secret also pass as custom certificates.
func TestDerivedFilesPassAsCustom(t *testing.T) {
	f := write(t, derive(t, counting, "acme"), 0)
	got, problems, err := pki.CheckCustom(pki.CustomCerts{CAFile: f.CAFile, CertFile: f.CertFile, KeyFile: f.KeyFile, ClientCertFile: f.ClientCertFile,
		ClientKeyFile: f.ClientKeyFile, ServerName: f.ServerName, AllowedCNs: f.AllowedCNs}, time.Unix(0, 0))
	if err := errors.Join(err); err != nil || len(problems) > 0 {
		t.Fatal(err, problems)
	}
	if got.CAFile != f.CAFile || got.ClientKeyFile != f.ClientKeyFile || !got.NotAfter.Equal(f.NotAfter) {
		t.Errorf("%+v, want %+v", got, f)
	}
}

package pki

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
	"math/big"
	"time"

	"github.com/quorate/quorate/internal/problem"
)

// A Role says what the holder of a leaf may do. It is the leaf's common name, which the raft listener checks.
type Role string

const (
	RoleVoter  Role = "voter"  // speaks raft: has a server and a client leaf
	RoleClient Role = "client" // has only a client leaf
)

// ErrLifetime is wrapped by the error about a lifetime outside the range.
var ErrLifetime = errors.New("unusable certificate lifetime")

const minLifetime = time.Minute

// A Leaf is a certificate and its private key, P-256. The zero value is none.
type Leaf struct {
	CertPEM  []byte
	NotAfter time.Time
	key      *ecdsa.PrivateKey // a pointer, of which fmt prints the address
	der      []byte
}

// KeyPEM is the private key in PEM (PKCS #8). It is secret.
func (l Leaf) KeyPEM() ([]byte, error) { return keyPEM(l.key) }

// TLS converts the leaf for crypto/tls.
func (l Leaf) TLS() tls.Certificate {
	return tls.Certificate{Certificate: [][]byte{l.der}, PrivateKey: l.key}
}

// Mint makes leaves with new random keys. A voter's server leaf is for servers only and carries the name
// [Keys.ServerName]; a client leaf is for clients only and carries no name, because etcd compares the names in a
// client's certificate with the client's address. The zero server leaf comes with [RoleClient].
//
// Leaves are valid from 1970, since a later start would only lock out a machine whose clock is behind. With lifetime 0
// they expire in 9999: voters hold the CA's key, so expiry would protect nothing. Any other lifetime must be at least a
// minute ([ErrLifetime]).
func (k *Keys) Mint(role Role, lifetime time.Duration, now time.Time) (server, client Leaf, err error) {
	switch role {
	case RoleVoter:
		if server, err = k.mint(role, serverUse, nil, lifetime, now); err != nil {
			return Leaf{}, Leaf{}, err
		}
	case RoleClient:
	default:
		return Leaf{}, Leaf{}, &problem.Error{Problem: problem.Problem{
			Code: "cert-role",
			What: fmt.Sprintf("there is no role %q", role),
			Why:  fmt.Sprintf("a certificate is for a %s or a %s", RoleVoter, RoleClient),
			Do:   "ask for one of these",
		}}
	}
	if client, err = k.mint(role, clientUse, nil, lifetime, now); err != nil {
		return Leaf{}, Leaf{}, err
	}
	return server, client, nil
}

// A usage says whether a leaf is for a server or a client.
type usage struct {
	file          string // the stem of its files' names
	key           x509.ExtKeyUsage
	hasServerName bool     // carries the server's name
	units         []string // the subject's organizational units
}

var (
	serverUse = usage{file: "server", key: x509.ExtKeyUsageServerAuth, hasServerName: true}
	clientUse = usage{file: "client", key: x509.ExtKeyUsageClientAuth}
)

// mint signs a leaf for key, or for a new key if it is nil. hosts are for the ports of applications.
func (k *Keys) mint(role Role, u usage, key *ecdsa.PrivateKey, lifetime time.Duration, now time.Time, hosts ...string) (Leaf, error) {
	until, err := leafExpiry(lifetime, now)
	if err != nil {
		return Leaf{}, err
	}
	if key == nil {
		if key, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader); err != nil {
			return Leaf{}, internalError("generate a key", err)
		}
	}
	serial := make([]byte, 16)
	rand.Read(serial)                 // never returns an error
	serial[0] = serial[0]&0x3f | 0x40 // positive, and always 16 bytes long
	t := &x509.Certificate{
		SignatureAlgorithm:    x509.PureEd25519,
		SerialNumber:          new(big.Int).SetBytes(serial),
		Subject:               pkix.Name{CommonName: string(role), OrganizationalUnit: u.units},
		NotBefore:             validFrom,
		NotAfter:              until,
		KeyUsage:              x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           []x509.ExtKeyUsage{u.key},
		BasicConstraintsValid: true,
	}
	t.DNSNames, t.IPAddresses = splitHosts(hosts)
	if u.hasServerName {
		t.DNSNames = []string{k.ServerName()}
	}
	der, err := x509.CreateCertificate(nil, t, k.ca, key.Public(), caKey(k.seed))
	if err != nil {
		return Leaf{}, internalError("sign a certificate", err)
	}
	return Leaf{CertPEM: certPEM(der), NotAfter: until, key: key, der: der}, nil
}

func leafExpiry(lifetime time.Duration, now time.Time) (time.Time, error) {
	if lifetime == 0 {
		return validUntil, nil
	}
	if lifetime < minLifetime {
		return time.Time{}, &problem.Error{Problem: problem.Problem{
			Code: "cert-lifetime",
			What: fmt.Sprintf("invalid certificate lifetime %s", lifetime),
			Why:  fmt.Sprintf("the minimum is %s; 0 means no expiry", minLifetime),
			Do:   "set cert_lifetime to 0 or, if your auditors ask, to something like 2160h",
		}, Err: ErrLifetime}
	}
	if now.Before(validFrom) {
		now = validFrom
	}
	until := now.Add(lifetime).UTC().Truncate(time.Second)
	if until.After(validUntil) {
		until = validUntil
	}
	return until, nil
}

func keyPEM(key *ecdsa.PrivateKey) ([]byte, error) {
	if key == nil {
		return nil, internalError("encode a key", errors.New("there is none"))
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, internalError("encode a key", err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), nil
}

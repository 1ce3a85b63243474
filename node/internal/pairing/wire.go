package pairing

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"golang.org/x/crypto/scrypt"

	"github.com/quorate/quorate/internal/pki"
	"github.com/quorate/quorate/internal/text"
)

const (
	magic        = "quorate pair 1\n"
	format       = 1
	saltLen      = 16
	maxLineBytes = 8 << 10
	maxNameLen   = 64 // in characters
	// exchangeTimeout excludes the time in which an operator decides. It is long enough for scrypt on a slow machine.
	exchangeTimeout = 30 * time.Second
)

type hello struct {
	Tag  string `json:"tag"`
	Name string `json:"name"` // for the log; anybody can claim any name here
}

type offer struct {
	Salt    []byte `json:"salt,omitempty"`
	Refused string `json:"refused,omitempty"`
}

// A Request is what the accepting side sends once both sides have proven that they know the code.
type Request struct {
	Format int    `json:"format"`
	Name   string `json:"name"`
	// Only, if set, is the only cluster that this machine may accept. An inviter of another cluster
	// gives nothing, and its invitation stays open.
	Only string `json:"only,omitempty"`
}

// A Grant is what a machine needs to join the inviter's cluster.
type Grant struct {
	Format  int      `json:"format"`
	Name    string   `json:"name,omitempty"` // of the inviter
	Cluster string   `json:"cluster,omitempty"`
	Secret  string   `json:"secret,omitempty"`
	Trust   string   `json:"trust,omitempty"`   // the second secret, while the secret changes
	Join    []string `json:"join,omitempty"`    // gossip addresses; the inviter's is first
	Retired string   `json:"retired,omitempty"` // the notices about the cluster's former secrets, in PEM
}

type reply struct {
	Grant
	Refused string `json:"refused,omitempty"`
}

const (
	refusedOver   = "over"
	refusedDenied = "denied"
	refusedOther  = "other"
)

// refusalError returns the error for the value of the field "refused" in a message.
func refusalError(reason string) error {
	switch reason {
	case "":
		return nil
	case refusedOver:
		return ErrInvitationClosed
	case refusedDenied:
		return ErrDenied
	case refusedOther:
		return ErrOtherCluster
	}
	return ErrVersion
}

func send(w io.Writer, prefix string, v any) error {
	b, err := json.Marshal(v)
	if err == nil {
		_, err = io.WriteString(w, prefix+string(b)+"\n")
	}
	return err
}

// receive reads one line of JSON. It reads no byte beyond it, since TLS may follow.
func receive(r io.Reader, v any) error {
	var line []byte
	for b := []byte{0}; b[0] != '\n'; line = append(line, b[0]) {
		if len(line) == maxLineBytes {
			return errors.New("a message is too long")
		}
		if _, err := io.ReadFull(r, b); err != nil {
			return err
		}
	}
	if json.Unmarshal(line, v) != nil { // drop Unmarshal's error, which could quote a secret
		return errors.New("a message cannot be read")
	}
	return nil
}

// printable makes another machine's name fit for a log and a terminal.
func printable(name string) string {
	r := []rune(text.ReplaceUnprintable(name, '?'))
	return string(r[:min(len(r), maxNameLen)])
}

// Cost is scrypt's parameter N. With this value, each try of a code needs 32 MiB. Only tests change it, before they
// begin, since one try takes seconds under the race detector.
var Cost = 1 << 15

func stretch(c Code, salt []byte, cost int) ([]byte, error) {
	return scrypt.Key([]byte(c), append([]byte(magic), salt...), cost, 8, 1, 32)
}

// tlsConfigs derives the TLS configurations of server and client from the code. The certificates are valid from 1970
// to 9999, so a wrong clock does not matter.
func tlsConfigs(c Code, salt []byte) (server, client *tls.Config, err error) {
	key, err := stretch(c, salt, Cost)
	if err != nil {
		return nil, nil, fmt.Errorf("stretch the code: %w", err)
	}
	keys, err := pki.Derive(pki.SecretOf([32]byte(key)), "pairing")
	if err != nil {
		return nil, nil, err
	}
	s, k, err := keys.Mint(pki.RoleVoter, 0, time.Time{})
	if err != nil {
		return nil, nil, err
	}
	ca := x509.NewCertPool()
	ca.AppendCertsFromPEM(keys.CAPEM())
	server = &tls.Config{MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{s.TLS()}, VerifyConnection: rejectChain, SessionTicketsDisabled: true}
	server.ClientAuth, server.ClientCAs = tls.RequireAndVerifyClientCert, ca
	client = &tls.Config{MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{k.TLS()}, VerifyConnection: rejectChain}
	client.RootCAs, client.ServerName = ca, keys.ServerName()
	return server, client, nil
}

// rejectChain refuses a chain of certificates. A chain could lead to the CAs of many codes, and so try them all in one
// handshake.
func rejectChain(s tls.ConnectionState) error {
	if len(s.PeerCertificates) > 1 {
		return errors.New("more than one certificate")
	}
	return nil
}

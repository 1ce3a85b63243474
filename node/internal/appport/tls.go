package appport

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"time"

	"github.com/quorate/quorate/internal/pki"
)

const (
	quorumReadTimeout       = 500 * time.Millisecond // after this, a handshake uses the local member's data
	revocationCheckInterval = 500 * time.Millisecond // for open connections
)

// TLS configures the server certificate of a port, and the client certificates that it admits.
type TLS struct {
	// Certificate returns the port's server certificate.
	Certificate func(*tls.ClientHelloInfo) (*tls.Certificate, error)
	// CAs returns the current authorities for the callers' certificates, in PEM. If it is nil, callers
	// present no certificate, so the server behind the port must require a password.
	CAs func() []byte
	// Generation returns which certificates of this application are admitted. If local is set, it asks
	// no other member. If it is nil, each certificate of the CAs is admitted, as with etcd.
	Generation func(ctx context.Context, local bool) (pki.Generation, error)
	// Check reads the files again. It returns the certificates in use, and why the files cannot replace them.
	// It is nil unless the certificates are the user's own.
	Check func(now time.Time) ([]FileCert, error)
}

// handshake runs the TLS handshake on c, and records the revocation count in the caller's certificate.
func (p *Port) handshake(c *conn) error {
	ctx, cancel := context.WithTimeout(p.ctx, handshakeTimeout)
	defer cancel()
	cfg := &tls.Config{MinVersion: tls.VersionTLS12, GetCertificate: p.cfg.TLS.Certificate, SessionTicketsDisabled: true}
	if !p.cfg.Raw {
		// With this order, a client that knows both protocols gets HTTP/1. gRPC knows only h2, and
		// gets h2.
		cfg.NextProtos = []string{"http/1.1", "h2"}
	}
	if p.cfg.TLS.CAs != nil {
		cfg.ClientAuth, cfg.ClientCAs = tls.RequireAndVerifyClientCert, p.authorities()
	}
	if p.cfg.TLS.Generation != nil {
		cfg.VerifyConnection = func(s tls.ConnectionState) error {
			c.authority = s.VerifiedChains[0][len(s.VerifiedChains[0])-1]
			generation, err := p.readGeneration(ctx)
			if err != nil {
				return fmt.Errorf("read whether the certificate was revoked: %w", err)
			}
			c.generation = generation.Count
			return generation.Check(p.cfg.App, s.PeerCertificates[0])
		}
	}
	secure := tls.Server(c.raw, cfg)
	c.Conn = secure
	return secure.HandshakeContext(ctx)
}

func (p *Port) authorities() *x509.CertPool {
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(p.cfg.TLS.CAs())
	return pool
}

// readGeneration reads the generation linearizably, so that a revocation takes effect on all nodes at once. Without
// a quorum it reads the local member's data, so that callers can still make serializable reads.
func (p *Port) readGeneration(ctx context.Context) (pki.Generation, error) {
	short, cancel := context.WithTimeout(ctx, quorumReadTimeout)
	defer cancel()
	if g, err := p.cfg.TLS.Generation(short, false); err == nil {
		return g, nil
	}
	return p.cfg.TLS.Generation(ctx, true)
}

// closeRevoked closes each connection whose certificate was revoked after its handshake. It also closes
// those whose CA is no longer trusted, because the cluster's secret has changed.
func (p *Port) closeRevoked() {
	t := time.NewTicker(revocationCheckInterval)
	defer t.Stop()
	for {
		select {
		case <-p.ctx.Done():
			return
		case <-t.C:
		}
		conns := p.openConns()
		if len(conns) == 0 {
			continue
		}
		generation, err := p.cfg.TLS.Generation(p.ctx, true)
		trusted := p.authorities()
		for _, c := range conns {
			_, verifyErr := c.authority.Verify(x509.VerifyOptions{
				Roots:       trusted,
				CurrentTime: c.authority.NotBefore,
				KeyUsages:   []x509.ExtKeyUsage{x509.ExtKeyUsageAny},
			})
			if (err == nil && c.generation < generation.Count) || verifyErr != nil {
				c.raw.Close() // the close_notify of TLS would wait for a caller that does not read
			}
		}
	}
}

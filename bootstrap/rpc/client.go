package rpc

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"

	"github.com/quorate/quorate/bootstrap/gossip"
	"github.com/quorate/quorate/bootstrap/rules"
)

var (
	// ErrUnreachable says that a request got no answer. It never proves that no node runs at that address.
	ErrUnreachable = errors.New("bootstrap: not reachable")
	// ErrOtherSecret says that the peer has a certificate of another authority, or does not accept ours. The cause is
	// another secret or another cluster name: the authority is derived from both.
	ErrOtherSecret = errors.New("bootstrap: other secret or cluster name")
	// ErrCertDates says that a certificate is expired or not yet valid, according to the
	// clock of this node or of the peer.
	ErrCertDates = errors.New("bootstrap: certificate outside its dates")
	// ErrStranger says that the peer belongs to another cluster, or is not a Quorate node.
	ErrStranger = errors.New("bootstrap: not a node of this cluster")
	// ErrVersion says that this node or the peer does not understand the other's version of the cluster RPC.
	ErrVersion = errors.New("bootstrap: incompatible version")
)

// ClientConfig is what [NewClient] needs.
type ClientConfig struct {
	TLS     *tls.Config // client configuration: this node's certificate, the CA, the server name
	Cluster string
	Gate    *gossip.Gate // for tests

	// Compare says how the secret behind a peer's certificates relates to this node's. The certificates
	// are not verified. Compare may be nil.
	Compare func(chain []*x509.Certificate) rules.SecretMismatch

	// State returns the node's stored state. While that shows no member, all calls except ProbeDirect fall back:
	// if a member's node has not responded at its advertised address within 250 ms, they also try where it has responded
	// or what it advertised before, and use the address that proves its node ID first. If State is nil, they never do.
	State func() rules.State
}

// Client is the cluster RPC client. It is safe for concurrent use.
type Client struct {
	cfg       ClientConfig
	transport *http.Transport
	book      addrBook

	mu         sync.Mutex
	tls        *tls.Config // see Retrust
	conns      map[*clientConn]struct{}
	blackHoles map[string]bool // the addresses to which only small packets pass
	closed     bool
}

// NewClient makes a Client. It ignores proxy settings and connects to peers directly.
func NewClient(cfg ClientConfig) *Client {
	cl := &Client{cfg: cfg, tls: cfg.TLS, conns: map[*clientConn]struct{}{}, blackHoles: map[string]bool{}}
	cl.transport = &http.Transport{
		Proxy: nil, DialTLSContext: cl.dialTLS, TLSNextProto: map[string]func(string, *tls.Conn) http.RoundTripper{},
		ResponseHeaderTimeout: Timeout, MaxResponseHeaderBytes: maxHeaderBytes,
		MaxIdleConnsPerHost: 2, MaxConnsPerHost: 4, IdleConnTimeout: idleTimeout / 2, // shorter than the server's idle timeout
	}
	if cl.mayFallBack() {
		cl.book.load(cfg.State().Peers)
	}
	return cl
}

// Close closes every connection, which ends every request in progress.
func (cl *Client) Close() {
	cl.mu.Lock()
	cl.closed = true
	conns := cl.conns
	cl.conns = nil
	cl.mu.Unlock()
	for c := range conns {
		c.Conn.Close()
	}
	cl.transport.CloseIdleConnections()
}

// post sends v as JSON, and returns the status and up to maxBytes of the response body. If only the body is lost, the
// status comes with the error.
func (cl *Client) post(ctx context.Context, addr netip.AddrPort, path string, v any, maxBytes int64) (int, []byte, error) {
	resp, b, err := cl.roundTrip(ctx, cl.chooseAddr(ctx, addr), path, v, maxBytes)
	if resp == nil {
		return 0, nil, err
	}
	return resp.StatusCode, b, err
}

// roundTrip is post for a caller that needs the headers. The body of the response is closed.
func (cl *Client) roundTrip(ctx context.Context, addr netip.AddrPort, path string, v any, maxBytes int64) (*http.Response, []byte, error) {
	body, err := json.Marshal(v)
	if err != nil {
		return nil, nil, err
	}
	q, err := http.NewRequestWithContext(ctx, http.MethodPost, "https://"+addr.String()+path, bytes.NewReader(body))
	if err != nil {
		return nil, nil, err
	}
	q.Header.Set("Content-Type", "application/json")
	resp, err := cl.transport.RoundTrip(q)
	if err != nil {
		return nil, nil, cl.classifyFailure(addr.String(), err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(io.LimitReader(resp.Body, maxBytes))
	if err != nil {
		err = classify(err)
	}
	return resp, b, err
}

// classify distinguishes a peer that does not trust us from an unreachable peer. crypto/tls has no error type for an
// alert received over TCP, so classify checks the error's operation and text.
func classify(err error) error {
	var (
		verify  *tls.CertificateVerificationError
		invalid x509.CertificateInvalidError
		record  tls.RecordHeaderError
		op      *net.OpError
	)
	switch {
	case errors.Is(err, ErrOtherSecret):
		return err
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		return fmt.Errorf("%w: its certificate: %w", ErrCertDates, err)
	// Leave out the text of x509's error: it misleadingly reports a bad signature, because both CAs have the same name.
	case errors.As(err, new(x509.UnknownAuthorityError)):
		return fmt.Errorf("%w: its certificate is not one of ours: it comes from another secret or CA", ErrOtherSecret)
	case errors.As(err, &verify):
		return fmt.Errorf("%w: its certificate is not one of ours: %w", ErrOtherSecret, err)
	case errors.As(err, &record):
		return fmt.Errorf("%w: it does not speak TLS", ErrStranger)
	case errors.As(err, &op) && op.Op == "remote error":
		switch text := op.Err.Error(); {
		case strings.Contains(text, "expired certificate"):
			return fmt.Errorf("%w: it rejects our certificate: %w", ErrCertDates, err)
		case strings.Contains(text, "certificate"), strings.Contains(text, "access denied"):
			return fmt.Errorf("%w: it rejects our certificate: %w", ErrOtherSecret, err)
		}
		return fmt.Errorf("%w: it aborts the TLS connection: %w", ErrStranger, err)
	}
	return fmt.Errorf("%w: %w", ErrUnreachable, err)
}

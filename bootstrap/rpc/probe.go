package rpc

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"time"

	"github.com/quorate/quorate/bootstrap/gossip"
	"github.com/quorate/quorate/bootstrap/rules"
)

// probePath is where a node is asked for its [rules.PeerStatus].
const probePath = "/v1/answer"

const maxNonceLen = 64

// A Caller identifies the node that sends a request. It is only a hint: the receiver checks it by
// sending a request back.
type Caller struct {
	ID   string         `json:"id"`
	Boot string         `json:"boot"`
	RPC  netip.AddrPort `json:"rpc"`  // where it answers
	News uint64         `json:"news"` // incremented when the node's state changes; receivers then query it again
}

type probeRequest struct {
	envelope
	Nonce string `json:"nonce"`
	From  Caller `json:"from"`
}

func (r probeRequest) isWellFormed() bool {
	return r.envelope.isWellFormed() && r.Nonce != "" && len(r.Nonce) <= maxNonceLen
}

// A probeResponse is sent with a refusal too, so that the caller can name the other node's cluster and version.
type probeResponse struct {
	envelope
	Nonce  string          `json:"nonce"`
	Status json.RawMessage `json:"answer,omitempty"` // empty if Cluster or Since does not match
}

func (s *Server) handleProbe(w http.ResponseWriter, q *http.Request) {
	body, ok := readBody(w, q)
	if !ok {
		return
	}
	status, resp, from := respond(body, s.cfg.Cluster, s.cfg.PeerStatus)
	if status == http.StatusOK && s.cfg.OnProbe != nil {
		s.cfg.OnProbe(from)
	}
	if status == http.StatusOK && s.cfg.Reached != nil {
		local, _ := q.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr)
		remote, _ := netip.ParseAddrPort(q.RemoteAddr)
		if at := local.AddrPort().Addr().Unmap(); at != remote.Addr().Unmap() {
			s.cfg.Reached(from, at)
		}
	}
	b, err := json.Marshal(resp)
	if err != nil || len(b) > maxBodyBytes {
		s.cfg.Logger.Error("respond to a peer", "err", err, "bytes", len(b))
		http.Error(w, "the response cannot be written", http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	w.Write(b)
}

// respond returns the response to the body of a probe. It does not use the network.
func respond(body []byte, cluster string, own func() rules.PeerStatus) (status int, resp probeResponse, from Caller) {
	req, status := parseRequest[probeRequest](body, cluster)
	resp = probeResponse{envelope: newEnvelope(cluster), Nonce: req.Nonce}
	if status != http.StatusOK {
		return status, resp, Caller{}
	}
	b, err := json.Marshal(own())
	if err != nil {
		return http.StatusInternalServerError, resp, Caller{}
	}
	resp.Status = b
	if !rules.ValidID(req.From.ID) || len(req.From.Boot) > maxNonceLen || !rules.Reachable(req.From.RPC) {
		req.From = Caller{}
	}
	return http.StatusOK, resp, req.From
}

// ProbeDirect requests the [rules.PeerStatus] of the node at addr, and identifies the caller as from. The response
// carries the request's nonce, which proves that it was made after the request was sent. ctx limits how long the call
// may take. The errors are [ErrUnreachable], [ErrOtherSecret], [ErrCertDates], [ErrStranger] and [ErrVersion], wrapped
// with details.
func (cl *Client) ProbeDirect(ctx context.Context, addr netip.AddrPort, from Caller) (rules.PeerStatus, error) {
	nonce := rand.Text()
	sent := time.Now()
	resp, b, err := cl.roundTrip(ctx, addr, probePath, probeRequest{envelope: newEnvelope(cl.cfg.Cluster), Nonce: nonce, From: from}, maxBodyBytes+1)
	if err != nil {
		return rules.PeerStatus{}, fmt.Errorf("query %s: %w", addr, err)
	}
	st, err := readResponse(resp.StatusCode, b, cl.cfg.Cluster, nonce)
	if err != nil {
		return rules.PeerStatus{}, fmt.Errorf("query %s: %w", addr, err)
	}
	st.ClockAhead = clockAhead(resp.Header.Get("Date"), sent, time.Now())
	return st, nil
}

// readResponse parses the response to Probe. It does not use the network.
func readResponse(status int, b []byte, cluster, nonce string) (rules.PeerStatus, error) {
	if len(b) > maxBodyBytes {
		return rules.PeerStatus{}, fmt.Errorf("%w: its response has more than %d bytes", ErrStranger, maxBodyBytes)
	}
	var r probeResponse
	if err := json.Unmarshal(b, &r); err != nil || !r.isWellFormed() {
		return rules.PeerStatus{}, fmt.Errorf("%w: it responds with status %d and an unknown format", ErrStranger, status)
	}
	switch {
	case r.Since > Format:
		return rules.PeerStatus{}, fmt.Errorf("%w: it speaks version %d, which needs version %d or later; this program has version %d",
			ErrVersion, r.Format, r.Since, Format)
	case status == http.StatusUpgradeRequired:
		return rules.PeerStatus{}, fmt.Errorf("%w: it speaks version %d and does not understand version %d", ErrVersion, r.Format, Format)
	case r.Cluster != cluster:
		return rules.PeerStatus{}, fmt.Errorf("%w: it belongs to cluster %q", ErrStranger, rules.Tidy(r.Cluster, gossip.NameMax))
	case status != http.StatusOK:
		return rules.PeerStatus{}, fmt.Errorf("%w: it responds with status %d", ErrStranger, status)
	case r.Nonce != nonce:
		return rules.PeerStatus{}, fmt.Errorf("%w: its response belongs to another request", ErrStranger)
	}
	st, err := rules.ParsePeerStatus(r.Status)
	if err != nil {
		return rules.PeerStatus{}, fmt.Errorf("%w: %w", ErrStranger, err)
	}
	return st, nil
}

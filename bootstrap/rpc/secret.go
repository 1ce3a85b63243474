package rpc

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"

	"github.com/quorate/quorate/bootstrap/rules"
)

// secretEndpoint is where a node is asked about its secrets, and told to change them.
var secretEndpoint = endpoint{path: "/v1/secret", maxBytes: maxBodyBytes, unsupported: "it cannot change its secret"}

// A SecretRequest is one step of changing the cluster's secret. It may hold a secret: never log it.
type SecretRequest struct {
	Step   string `json:"step"`             // "look", "trust", "use" or "drop"
	Ticket string `json:"ticket,omitempty"` // from the node's last response to "look"; all other steps need it
	Secret string `json:"secret,omitempty"` // the new secret, for "trust"
}

// A SecretResponse reports a node's progress in changing the secret. It names secrets only by their fingerprints.
type SecretResponse struct {
	ID        string `json:"id"`
	Paired    bool   `json:"paired"` // its secrets are in paired.json, so it can change them
	Primary   string `json:"shows"`
	Secondary string `json:"also_trusts,omitempty"`
	Ready     bool   `json:"ready"`            // no step is in progress, and a majority answers the node
	Ticket    string `json:"ticket,omitempty"` // allows one step, until the next "look"
	Failed    string `json:"failed,omitempty"` // why its last step failed or was refused
}

type secretRequest struct {
	envelope
	SecretRequest
}

func (s *Server) handleSecret(w http.ResponseWriter, q *http.Request, req secretRequest) {
	w.Header().Set("Content-Type", "application/json")
	json.NewEncoder(w).Encode(s.cfg.Secret(q.Context(), req.SecretRequest))
}

// Secret sends one step of changing the secret to the node at addr. The node may carry out the step even if
// its response is lost. The errors are those of [Client.Probe].
func (cl *Client) Secret(ctx context.Context, addr netip.AddrPort, req SecretRequest) (SecretResponse, error) {
	b, err := cl.call(ctx, addr, secretEndpoint, secretRequest{newEnvelope(cl.cfg.Cluster), req})
	if err != nil {
		return SecretResponse{}, err
	}
	var resp SecretResponse
	if json.Unmarshal(b, &resp) != nil || !rules.ValidID(resp.ID) {
		return SecretResponse{}, fmt.Errorf("query %s: %w: it responds in an unknown format", addr, ErrStranger)
	}
	resp.Failed = rules.Tidy(resp.Failed, 500)
	return resp, nil
}

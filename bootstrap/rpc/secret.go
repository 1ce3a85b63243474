package rpc

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"

	"github.com/quorate/quorate/bootstrap/rules"
)

// secretPath is where a node is asked about its secrets, and told to change them.
const secretPath = "/v1/secret"

// A SecretRequest is one step of changing the cluster's secret. It may hold a secret: never log it.
type SecretRequest struct {
	Step   string `json:"step"`             // "look", "trust", "use" or "drop"
	Ticket string `json:"ticket,omitempty"` // from the node's last answer to "look"; all other steps need it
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
	Format  int    `json:"format"`
	Since   int    `json:"since"`
	Cluster string `json:"cluster"`
	SecretRequest
}

func (r *Server) routeSecret(mux *http.ServeMux) {
	if r.cfg.Secret == nil {
		return
	}
	mux.HandleFunc("POST "+secretPath, func(w http.ResponseWriter, q *http.Request) {
		var s secretRequest
		switch err := json.NewDecoder(http.MaxBytesReader(w, q.Body, maxBodyBytes)).Decode(&s); {
		case err != nil || !validVersions(s.Format, s.Since):
			w.WriteHeader(http.StatusBadRequest)
		case s.Since > Format:
			w.WriteHeader(http.StatusUpgradeRequired)
		case s.Cluster != r.cfg.Cluster:
			w.WriteHeader(http.StatusForbidden)
		default:
			w.Header().Set("Content-Type", "application/json")
			json.NewEncoder(w).Encode(r.cfg.Secret(q.Context(), s.SecretRequest))
		}
	})
}

// Secret sends one step of changing the secret to the node at addr. The node may carry out the step even if
// its answer is lost. The errors are those of [Client.Probe].
func (cl *Client) Secret(ctx context.Context, addr netip.AddrPort, s SecretRequest) (SecretResponse, error) {
	fail := func(err error) (SecretResponse, error) {
		return SecretResponse{}, fmt.Errorf("query %s: %w", addr, err)
	}
	status, b, err := cl.post(ctx, addr, secretPath, secretRequest{Format: Format, Since: Format, Cluster: cl.cfg.Cluster, SecretRequest: s}, maxBodyBytes)
	var resp SecretResponse
	switch {
	case err != nil:
		return fail(err)
	case status == http.StatusNotFound || status == http.StatusUpgradeRequired:
		return fail(fmt.Errorf("%w: it cannot change its secret", ErrVersion))
	case status != http.StatusOK || json.Unmarshal(b, &resp) != nil || !rules.ValidID(resp.ID):
		return fail(fmt.Errorf("%w: it responds with status %d and an unknown format", ErrStranger, status))
	}
	resp.Failed = rules.Tidy(resp.Failed, 500)
	return resp, nil
}

package node

import (
	"context"
	"net/http"
	"strings"

	"github.com/quorate/quorate/internal/observe"
)

// Pairing, on the control socket:
//
//	GET  /v1/pairing
//	POST /v1/pairing/invite  {}
//	POST /v1/pairing/accept  {"code": "K7QF-2M9X-P4TD", "give_up_data": false}
//	POST /v1/pairing/unpair  {}
//
// Each route responds when its work is done. The response is a [Pairing], or status 409 with a Problem.
const pairingPath = "/v1/pairing"

// pairingRequest is the body of all these requests. Fields may be added.
type pairingRequest struct {
	Code       string `json:"code,omitempty"`
	GiveUpData bool   `json:"give_up_data,omitempty"`
}

func (c control) routePairing(mux *http.ServeMux) {
	mux.HandleFunc("GET "+pairingPath, func(w http.ResponseWriter, _ *http.Request) { respond(w, c.Pairing(), nil) })
	post := func(name string, do func(context.Context, pairingRequest) error) {
		mux.Handle("POST "+pairingPath+"/"+name, jsonHandler(func(ctx context.Context, q pairingRequest) (any, error) {
			err := do(ctx, q)
			return c.Pairing(), err
		}))
	}
	post("invite", func(ctx context.Context, _ pairingRequest) error {
		_, err := c.Invite(ctx)
		return err
	})
	post("accept", func(ctx context.Context, q pairingRequest) error {
		return c.Accept(ctx, q.Code, AcceptOptions{GiveUpData: q.GiveUpData})
	})
	post("unpair", func(ctx context.Context, _ pairingRequest) error { return c.Unpair(ctx) })
}

// Pairing is [Node.Pairing] of the remote node.
func (r Remote) Pairing(ctx context.Context) (Pairing, error) {
	var p Pairing
	err := r.fetch(ctx, http.MethodGet, pairingPath, nil, &p, pairingError)
	return p, err
}

// Invite is [Node.Invite] of the remote node. It does not support [InviteOptions].Allow.
func (r Remote) Invite(ctx context.Context) (Invitation, error) {
	var p Pairing
	err := r.post(ctx, pairingPath+"/invite", pairingRequest{}, &p, pairingError)
	return p.Invitation, err
}

// Accept is [Node.Accept] of the remote node.
func (r Remote) Accept(ctx context.Context, code string, opts ...AcceptOptions) error {
	observe.WarnExtraOptions(opts, r.warn)
	return r.post(ctx, pairingPath+"/accept", pairingRequest{Code: code, GiveUpData: first(opts).GiveUpData}, &Pairing{}, pairingError)
}

// Unpair is [Node.Unpair] of the remote node.
func (r Remote) Unpair(ctx context.Context) error {
	return r.post(ctx, pairingPath+"/unpair", pairingRequest{}, &Pairing{}, pairingError)
}

func pairingError(respErr *responseError) error {
	switch code := respErr.problem.Code; {
	case respErr.code != http.StatusConflict:
		return respErr
	case code == "starting" || strings.HasPrefix(code, "code-") || strings.HasPrefix(code, "pair-"):
		return &Error{Problem: respErr.problem, Err: ErrPairing}
	}
	return &Error{Problem: respErr.problem, Err: respErr}
}

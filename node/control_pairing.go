package node

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"
)

// Pairing, on the control socket:
//
//	GET  /v1/pairing
//	POST /v1/pairing/invite  {}
//	POST /v1/pairing/accept  {"code": "K7QF-2M9X-P4TD", "give_up_data": false}
//	POST /v1/pairing/unpair  {}
//
// Each route answers when its work is done. The answer is a [Pairing], or status 409 with a Problem.
const pairingPath = "/v1/pairing"

// pairingRequest is the body of all these requests. Fields may be added.
type pairingRequest struct {
	Code       string `json:"code,omitempty"`
	GiveUpData bool   `json:"give_up_data,omitempty"`
}

func (n *Node) routePairing(mux *http.ServeMux) {
	mux.HandleFunc("GET "+pairingPath, func(w http.ResponseWriter, _ *http.Request) { answer(w, n.Pairing(), nil) })
	post := func(name string, do func(context.Context, pairingRequest) error) {
		mux.HandleFunc("POST "+pairingPath+"/"+name, func(w http.ResponseWriter, r *http.Request) {
			var q pairingRequest
			if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxBody)).Decode(&q); err != nil && !errors.Is(err, io.EOF) {
				http.Error(w, "read request: "+err.Error(), http.StatusBadRequest)
				return
			}
			http.NewResponseController(w).SetReadDeadline(time.Time{}) // the server's read timeout would end the call
			err := do(r.Context(), q)
			answer(w, n.Pairing(), err)
		})
	}
	post("invite", func(ctx context.Context, _ pairingRequest) error {
		_, err := n.Invite(ctx)
		return err
	})
	post("accept", func(ctx context.Context, q pairingRequest) error {
		return n.Accept(ctx, q.Code, AcceptOptions{GiveUpData: q.GiveUpData})
	})
	post("unpair", func(ctx context.Context, _ pairingRequest) error { return n.Unpair(ctx) })
}

// Pairing is [Node.Pairing] of the remote node.
func (r Remote) Pairing(ctx context.Context) (Pairing, error) {
	return r.pairing(ctx, http.MethodGet, "", nil)
}

// Invite is [Node.Invite] of the remote node. It does not support [InviteOptions].Allow.
func (r Remote) Invite(ctx context.Context) (Invitation, error) {
	p, err := r.pairing(ctx, http.MethodPost, "/invite", nil)
	return p.Invitation, err
}

// Accept is [Node.Accept] of the remote node.
func (r Remote) Accept(ctx context.Context, code string, opts ...AcceptOptions) error {
	body, err := json.Marshal(pairingRequest{Code: code, GiveUpData: first(opts).GiveUpData})
	if err == nil {
		_, err = r.pairing(ctx, http.MethodPost, "/accept", bytes.NewReader(body))
	}
	return err
}

// Unpair is [Node.Unpair] of the remote node.
func (r Remote) Unpair(ctx context.Context) error {
	_, err := r.pairing(ctx, http.MethodPost, "/unpair", nil)
	return err
}

func (r Remote) pairing(ctx context.Context, method, what string, body io.Reader) (p Pairing, err error) {
	resp, err := r.call(ctx, method, pairingPath+what, "", body)
	var refused *answerError
	var why Problem
	if errors.As(err, &refused) && refused.code == http.StatusConflict && json.Unmarshal(refused.body, &why) == nil && why.What != "" {
		if why.Code == "starting" || strings.HasPrefix(why.Code, "code-") || strings.HasPrefix(why.Code, "pair-") {
			err = ErrPairing
		}
		return p, &Error{Problem: why, Err: err}
	}
	if err != nil {
		return p, err
	}
	defer resp.Body.Close()
	if err := r.decode(resp.Body, &p); err != nil {
		return p, fmt.Errorf("read the node's answer: %w", err)
	}
	return p, nil
}

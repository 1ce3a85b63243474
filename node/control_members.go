package node

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"
)

// Changes of the members, on the control socket:
//
//	POST /v1/members/remove   {"name": "n2"}
//	POST /v1/members/leave    {"force": false}
//	POST /v1/members/join     {}
//	POST /v1/members/give-up-data {}
//	POST /v1/members/pause    {"for": 7200000000000}, in nanoseconds
//
// Each route answers when the change is done. The answer is {}, or status 409 with a Problem. If
// the caller's connection ends first, the change may still be made.
const maxBody = 64 << 10

// memberRequest is the body of all these requests. Fields may be added.
type memberRequest struct {
	Name  string `json:"name,omitempty"`
	Force bool   `json:"force,omitempty"`

	For time.Duration `json:"for,omitempty"`
}

func (n *Node) serveMembers(do func(context.Context, memberRequest) error) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var req memberRequest
		err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxBody)).Decode(&req)
		if err != nil && !errors.Is(err, io.EOF) {
			http.Error(w, "read request: "+err.Error(), http.StatusBadRequest)
			return
		}
		if n.phase.Load() == Starting {
			err = refused("starting", "the node is still starting", "it reads its data", "wait for it: peer wait-ready")
		} else {
			// The server's read timeout would end the call, as if its caller had gone.
			http.NewResponseController(w).SetReadDeadline(time.Time{})
			err = do(r.Context(), req)
		}
		var p *Error
		if err != nil && !errors.As(err, &p) {
			err = &Error{Problem: Problem{Code: "members", What: err.Error()}}
		}
		answer(w, struct{}{}, err)
	}
}

// Remove is [Node.Remove] of the remote node.
func (r Remote) Remove(ctx context.Context, name string) error {
	return r.change(ctx, "remove", memberRequest{Name: name})
}

// Leave is [Node.Leave] of the remote node.
func (r Remote) Leave(ctx context.Context, opts ...LeaveOptions) error {
	return r.change(ctx, "leave", memberRequest{Force: first(opts).Force})
}

// Join is [Node.Join] of the remote node.
func (r Remote) Join(ctx context.Context) error { return r.change(ctx, "join", memberRequest{}) }

// GiveUpData is [Node.GiveUpData] of the remote node.
func (r Remote) GiveUpData(ctx context.Context) error {
	return r.change(ctx, "give-up-data", memberRequest{})
}

func (r Remote) change(ctx context.Context, what string, req memberRequest) error {
	body, err := json.Marshal(req)
	if err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	resp, err := r.call(ctx, http.MethodPost, "/v1/members/"+what, "", bytes.NewReader(body))
	if err == nil {
		return resp.Body.Close()
	}
	var answer *answerError
	if !errors.As(err, &answer) || answer.code != http.StatusConflict {
		return err
	}
	var p Problem
	if json.Unmarshal(answer.body, &p) != nil || p.What == "" {
		return err
	}
	if p.Code == "no-quorum" {
		return &Error{Problem: p, Err: errors.Join(ErrMembers, ErrNoQuorum)}
	}
	return &Error{Problem: p, Err: ErrMembers}
}

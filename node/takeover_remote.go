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

const takeOverPath = "/v1/members/take-over"

// serveTakeOver serves, on the control socket:
//
//	POST /v1/members/take-over  {"lost": ["box1"]}; without lost it changes nothing
//
// It answers with a TakeOverReport, or with 409 and a Problem.
func (n *Node) serveTakeOver(w http.ResponseWriter, r *http.Request) {
	var opts TakeOverOptions
	if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxBody)).Decode(&opts); err != nil && !errors.Is(err, io.EOF) {
		http.Error(w, "read request: "+err.Error(), http.StatusBadRequest)
		return
	}
	http.NewResponseController(w).SetReadDeadline(time.Time{}) // the server's read timeout would end the call
	did, err := n.TakeOver(r.Context(), opts)
	answer(w, did, err)
}

// TakeOver is [Node.TakeOver] of the remote node.
func (r Remote) TakeOver(ctx context.Context, opts ...TakeOverOptions) (did TakeOverReport, err error) {
	body, err := json.Marshal(first(opts))
	if err != nil {
		return did, fmt.Errorf("take over: %w", err)
	}
	err = r.fetch(ctx, http.MethodPost, takeOverPath, bytes.NewReader(body), &did)
	// fetch wraps refusals in ErrSnapshot, which is wrong for a take-over.
	if p := (*Error)(nil); errors.Is(err, ErrSnapshot) && errors.As(err, &p) {
		return did, &Error{Problem: p.Problem, Err: ErrMembers}
	}
	return did, err
}

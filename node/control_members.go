package node

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/quorate/quorate/internal/observe"
	"github.com/quorate/quorate/node/internal/env"
)

// Membership changes, on the control socket:
//
//	POST /v1/members/remove   {"name": "n2"}
//	POST /v1/members/leave    {"force": false}
//	POST /v1/members/join     {}
//	POST /v1/members/give-up-data {}
//	POST /v1/members/take-over {"lost": ["box1"]}; without lost it changes nothing
//	POST /v1/members/pause    {"for": 7200000000000}, in nanoseconds
//
// Each route responds when the change is done. The response is {} or a TakeOverReport, or status 409 with a
// Problem. If the caller's connection ends first, the change may still be made.
const membersPath = "/v1/members/"

// memberRequest is the body of all these requests but take-over. Fields may be added.
type memberRequest struct {
	Name  string `json:"name,omitempty"`
	Force bool   `json:"force,omitempty"`

	For time.Duration `json:"for,omitempty"`
}

func (c control) routeMembers(mux *http.ServeMux) {
	post := func(name string, do func(context.Context, memberRequest) error) {
		mux.Handle("POST "+membersPath+name, jsonHandler(func(ctx context.Context, q memberRequest) (any, error) {
			if c.core.Starting() {
				return nil, env.StartingError(ErrMembers)
			}
			err := do(ctx, q)
			if _, ok := errors.AsType[*Error](err); err != nil && !ok {
				err = &Error{Problem: Problem{Code: "members", What: err.Error()}}
			}
			return struct{}{}, err
		}))
	}
	post("remove", func(ctx context.Context, q memberRequest) error { return c.Remove(ctx, q.Name) })
	post("give-up-data", func(ctx context.Context, _ memberRequest) error { return c.GiveUpData(ctx) })
	post("leave", func(ctx context.Context, q memberRequest) error { return c.Leave(ctx, LeaveOptions{Force: q.Force}) })
	post("pause", func(ctx context.Context, q memberRequest) error { return c.Pause(ctx, q.For) })
	post("join", func(ctx context.Context, _ memberRequest) error { return c.Join(ctx) })
	mux.Handle("POST "+membersPath+"take-over", jsonHandler(func(ctx context.Context, o TakeOverOptions) (any, error) { return c.TakeOver(ctx, o) }))
}

// Remove is [Node.Remove] of the remote node.
func (r Remote) Remove(ctx context.Context, name string) error {
	return r.changeMembers(ctx, "remove", memberRequest{Name: name})
}

// Leave is [Node.Leave] of the remote node.
func (r Remote) Leave(ctx context.Context, opts ...LeaveOptions) error {
	observe.WarnExtraOptions(opts, r.warn)
	return r.changeMembers(ctx, "leave", memberRequest{Force: first(opts).Force})
}

// Join is [Node.Join] of the remote node.
func (r Remote) Join(ctx context.Context) error { return r.changeMembers(ctx, "join", memberRequest{}) }

// GiveUpData is [Node.GiveUpData] of the remote node.
func (r Remote) GiveUpData(ctx context.Context) error {
	return r.changeMembers(ctx, "give-up-data", memberRequest{})
}

// Pause is [Node.Pause] of the remote node.
func (r Remote) Pause(ctx context.Context, d time.Duration) error {
	return r.changeMembers(ctx, "pause", memberRequest{For: d})
}

// TakeOver is [Node.TakeOver] of the remote node.
func (r Remote) TakeOver(ctx context.Context, opts ...TakeOverOptions) (did TakeOverReport, err error) {
	observe.WarnExtraOptions(opts, r.warn)
	err = r.post(ctx, membersPath+"take-over", first(opts), &did, wrapWith(ErrMembers))
	return did, err
}

func (r Remote) changeMembers(ctx context.Context, what string, req memberRequest) error {
	return r.post(ctx, membersPath+what, req, nil, func(respErr *responseError) error {
		switch {
		case respErr.code != http.StatusConflict:
			return respErr
		case respErr.problem.Code == "no-quorum":
			return &Error{Problem: respErr.problem, Err: errors.Join(ErrMembers, ErrNoQuorum)}
		}
		return &Error{Problem: respErr.problem, Err: ErrMembers}
	})
}

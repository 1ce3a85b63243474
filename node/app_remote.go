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

// Applications, on the node's own control socket:
//
//	GET  /v1/apps               a list of AppInfo
//	POST /v1/apps/certificate   {"name": "traefik", "for": 0}, in nanoseconds; answers an AppCertificate
//	POST /v1/apps/revoke        {"name": "traefik"}
//	POST /v1/apps/remove        {"name": "shop", "force": false}
//
// A refusal has status 409, and a Problem as its body.
const appsPath = "/v1/apps"

// appRequest is the body of these requests. Fields may be added.
type appRequest struct {
	Name string `json:"name"`
	AppCertificateOptions
	RemoveAppOptions
}

func (n *Node) routeApps(mux *http.ServeMux) {
	mux.Handle("GET "+appsPath, n.serveApps(func(ctx context.Context, _ appRequest) (any, error) { return n.Apps(ctx) }))
	mux.Handle("POST "+appsPath+"/certificate", n.serveApps(func(ctx context.Context, r appRequest) (any, error) {
		return n.AppCertificate(ctx, r.Name, r.AppCertificateOptions)
	}))
	mux.Handle("POST "+appsPath+"/revoke", n.serveApps(func(ctx context.Context, r appRequest) (any, error) {
		return struct{}{}, n.RevokeAppCertificates(ctx, r.Name)
	}))
	mux.Handle("POST "+appsPath+"/remove", n.serveApps(func(ctx context.Context, r appRequest) (any, error) {
		return struct{}{}, n.RemoveApp(ctx, r.Name, r.RemoveAppOptions)
	}))
}

func (n *Node) serveApps(do func(context.Context, appRequest) (any, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var req appRequest
		if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxBody)).Decode(&req); err != nil && !errors.Is(err, io.EOF) {
			http.Error(w, "read request: "+err.Error(), http.StatusBadRequest)
			return
		}
		if n.phase.Load() == Starting {
			answer(w, nil, refused("starting", "the node is still starting", "it reads its data", "wait for it: peer wait-ready"))
			return
		}
		http.NewResponseController(w).SetReadDeadline(time.Time{}) // otherwise the server's read timeout would end the call
		v, err := do(r.Context(), req)
		answer(w, v, err)
	}
}

// Apps is [Node.Apps] of the remote node.
func (r Remote) Apps(ctx context.Context) (all []AppInfo, err error) {
	err = r.askApps(ctx, http.MethodGet, "", appRequest{}, &all)
	return all, err
}

// AppCertificate is [Node.AppCertificate] of the remote node.
func (r Remote) AppCertificate(ctx context.Context, name string, opts ...AppCertificateOptions) (c AppCertificate, err error) {
	err = r.askApps(ctx, http.MethodPost, "/certificate", appRequest{Name: name, AppCertificateOptions: first(opts)}, &c)
	return c, err
}

// RevokeAppCertificates is [Node.RevokeAppCertificates] of the remote node.
func (r Remote) RevokeAppCertificates(ctx context.Context, name string) error {
	return r.askApps(ctx, http.MethodPost, "/revoke", appRequest{Name: name}, &struct{}{})
}

// RemoveApp is [Node.RemoveApp] of the remote node.
func (r Remote) RemoveApp(ctx context.Context, name string, opts ...RemoveAppOptions) error {
	return r.askApps(ctx, http.MethodPost, "/remove", appRequest{Name: name, RemoveAppOptions: first(opts)}, &struct{}{})
}

func (r Remote) askApps(ctx context.Context, method, path string, req appRequest, v any) error {
	body, err := json.Marshal(req)
	if err != nil {
		return fmt.Errorf("ask node: %w", err)
	}
	resp, err := r.call(ctx, method, appsPath+path, "", bytes.NewReader(body))
	var no *answerError
	var p Problem
	switch {
	case err == nil:
		defer resp.Body.Close()
		return r.decode(resp.Body, v)
	case !errors.As(err, &no) || json.Unmarshal(no.body, &p) != nil || p.What == "":
		return err
	case p.Do == "": // not a refusal: the store has failed
		return errors.New(p.What)
	}
	return &Error{Problem: p, Err: ErrApp}
}

package node

import (
	"context"
	"errors"
	"net/http"

	"github.com/quorate/quorate/internal/observe"
	"github.com/quorate/quorate/node/internal/env"
)

// Applications, on the node's own control socket:
//
//	GET  /v1/apps               a list of AppInfo
//	POST /v1/apps/certificate   {"name": "traefik", "for": 0}, in nanoseconds; answers an AppCertificate
//	POST /v1/apps/revoke        {"name": "traefik"}
//	POST /v1/apps/remove        {"name": "shop", "force": false}
//	POST /v1/apps/begin         {"name": "k8s"}
//
// A refusal has status 409, and a Problem as its body.
const appsPath = "/v1/apps"

// appRequest is the body of these requests. Fields may be added.
type appRequest struct {
	Name string `json:"name"`
	AppCertificateOptions
	RemoveAppOptions
}

func (c control) routeApps(mux *http.ServeMux) {
	mux.Handle("GET "+appsPath, c.serveApps(func(ctx context.Context, _ appRequest) (any, error) { return c.Apps(ctx) }))
	mux.Handle("POST "+appsPath+"/certificate", c.serveApps(func(ctx context.Context, r appRequest) (any, error) {
		return c.AppCertificate(ctx, r.Name, r.AppCertificateOptions)
	}))
	mux.Handle("POST "+appsPath+"/revoke", c.serveApps(func(ctx context.Context, r appRequest) (any, error) {
		return struct{}{}, c.RevokeAppCertificates(ctx, r.Name)
	}))
	mux.Handle("POST "+appsPath+"/remove", c.serveApps(func(ctx context.Context, r appRequest) (any, error) {
		return struct{}{}, c.RemoveApp(ctx, r.Name, r.RemoveAppOptions)
	}))
	mux.Handle("POST "+appsPath+"/begin", c.serveApps(func(ctx context.Context, r appRequest) (any, error) {
		return struct{}{}, c.BeginApp(ctx, r.Name)
	}))
}

func (c control) serveApps(do func(context.Context, appRequest) (any, error)) http.HandlerFunc {
	return jsonHandler(func(ctx context.Context, q appRequest) (any, error) {
		if c.core.Starting() {
			return nil, env.StartingError(ErrApp)
		}
		return do(ctx, q)
	})
}

// Apps is [Node.Apps] of the remote node.
func (r Remote) Apps(ctx context.Context) (all []AppInfo, err error) {
	err = r.fetch(ctx, http.MethodGet, appsPath, nil, &all, appError)
	return all, err
}

// AppCertificate is [Node.AppCertificate] of the remote node.
func (r Remote) AppCertificate(ctx context.Context, name string, opts ...AppCertificateOptions) (c AppCertificate, err error) {
	observe.WarnExtraOptions(opts, r.warn)
	err = r.post(ctx, appsPath+"/certificate", appRequest{Name: name, AppCertificateOptions: first(opts)}, &c, appError)
	return c, err
}

// RevokeAppCertificates is [Node.RevokeAppCertificates] of the remote node.
func (r Remote) RevokeAppCertificates(ctx context.Context, name string) error {
	return r.post(ctx, appsPath+"/revoke", appRequest{Name: name}, &struct{}{}, appError)
}

// RemoveApp is [Node.RemoveApp] of the remote node.
func (r Remote) RemoveApp(ctx context.Context, name string, opts ...RemoveAppOptions) error {
	observe.WarnExtraOptions(opts, r.warn)
	return r.post(ctx, appsPath+"/remove", appRequest{Name: name, RemoveAppOptions: first(opts)}, &struct{}{}, appError)
}

// BeginApp is [Node.BeginApp] of the remote node.
func (r Remote) BeginApp(ctx context.Context, name string) error {
	return r.post(ctx, appsPath+"/begin", appRequest{Name: name}, &struct{}{}, appError)
}

func appError(respErr *responseError) error {
	if respErr.problem.Do == "" { // not a refusal: the store has failed
		return errors.New(respErr.problem.What)
	}
	return &Error{Problem: respErr.problem, Err: ErrApp}
}

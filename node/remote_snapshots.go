package node

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"syscall"
)

// Snapshot is [Node.Snapshot] of the remote node.
func (r Remote) Snapshot(ctx context.Context, w io.Writer) error {
	resp, err := r.ask(ctx, http.MethodGet, "/v1/snapshot", nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if _, err := io.Copy(w, resp.Body); err != nil {
		if errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET) {
			err = fmt.Errorf("the node broke off the transfer, or was stopped: %w", err)
		}
		return fmt.Errorf("read snapshot: %w", err)
	}
	return nil
}

// SaveSnapshot is [Node.SaveSnapshot] of the remote node.
func (r Remote) SaveSnapshot(ctx context.Context) (in SnapshotInfo, err error) {
	return in, r.fetch(ctx, http.MethodPost, "/v1/snapshots", nil, &in)
}

// Snapshots is [Node.Snapshots] of the remote node.
func (r Remote) Snapshots(ctx context.Context) (all []SnapshotInfo, err error) {
	return all, r.fetch(ctx, http.MethodGet, "/v1/snapshots", nil, &all)
}

// CheckSnapshot is [CheckSnapshot] on a snapshot of the remote node, by its name.
func (r Remote) CheckSnapshot(ctx context.Context, name string) (in SnapshotInfo, err error) {
	return in, r.fetch(ctx, http.MethodGet, "/v1/snapshots/"+url.PathEscape(name), nil, &in)
}

// RemoveSnapshot is [Node.RemoveSnapshot] of the remote node.
func (r Remote) RemoveSnapshot(ctx context.Context, name string) error {
	return r.fetch(ctx, http.MethodDelete, "/v1/snapshots/"+url.PathEscape(name), nil, &struct{}{})
}

// fetch makes a request and decodes its answer into v.
func (r Remote) fetch(ctx context.Context, method, path string, body io.Reader, v any) error {
	resp, err := r.ask(ctx, method, path, body)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if err := r.decode(resp.Body, v); err != nil {
		return fmt.Errorf("read the node's answer: %w", err)
	}
	return nil
}

// ask returns the response, or the node's refusal as an error.
func (r Remote) ask(ctx context.Context, method, path string, body io.Reader) (*http.Response, error) {
	resp, err := r.call(ctx, method, path, "", body)
	var refused *answerError
	var p Problem
	if errors.As(err, &refused) && json.Unmarshal(refused.body, &p) == nil && p.Code != "" {
		return nil, &Error{Problem: p, Err: cmp.Or(refusals[p.Code], ErrSnapshot)}
	}
	return resp, err
}

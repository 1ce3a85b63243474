package node

import (
	"context"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"time"

	"github.com/quorate/quorate/internal/observe"
	"github.com/quorate/quorate/node/internal/backup"
)

// routeRestore adds to the control socket:
//
//	POST /v1/restore?from=NAME  Node.Restore from a name; without one, the body is a snapshot.
//	                            dry_run=true changes nothing; no_wait=true waits for no holder.
//	                            Responds with Restored.
func (c control) routeRestore(mux *http.ServeMux) {
	mux.HandleFunc("POST /v1/restore", func(w http.ResponseWriter, r *http.Request) {
		http.NewResponseController(w).SetReadDeadline(time.Time{}) // uploading a snapshot takes long
		q := r.URL.Query()
		opts := RestoreOptions{DryRun: q.Get("dry_run") == "true", NoWait: q.Get("no_wait") == "true"}
		from := q.Get("from")
		if from == "" {
			path, err := c.backup.Receive(r.Body)
			if path != "" {
				defer os.Remove(path)
			}
			if err != nil {
				respond(w, nil, err)
				return
			}
			from = path
		}
		result, err := c.Restore(r.Context(), from, opts)
		respond(w, result, err)
	})
}

// Restore is [Node.Restore] of the remote node. If from has no directory part, the node looks it up
// among its snapshots and retained data.
func (r Remote) Restore(ctx context.Context, from string, opts ...RestoreOptions) (did Restored, err error) {
	observe.WarnExtraOptions(opts, r.warn)
	if first(opts).App != "" { // the node would not see that option, and replace all its data
		return did, backup.RefuseImport()
	}
	if filepath.Base(from) != from {
		if from, err = filepath.Abs(from); err != nil {
			return did, err
		}
	}
	return did, r.fetch(ctx, http.MethodPost, restorePath(from, opts), nil, &did, snapshotError)
}

// RestoreFrom is like Restore, but this process reads the snapshot and uploads it to the node.
func (r Remote) RestoreFrom(ctx context.Context, snapshot io.Reader, opts ...RestoreOptions) (did Restored, err error) {
	observe.WarnExtraOptions(opts, r.warn)
	if first(opts).App != "" { // the node would not see that option, and replace all its data
		return did, backup.RefuseImport()
	}
	return did, r.fetch(ctx, http.MethodPost, restorePath("", opts), snapshot, &did, snapshotError)
}

func restorePath(from string, opts []RestoreOptions) string {
	q := url.Values{}
	if from != "" {
		q.Set("from", from)
	}
	if first(opts).DryRun {
		q.Set("dry_run", "true")
	}
	if first(opts).NoWait {
		q.Set("no_wait", "true")
	}
	return "/v1/restore?" + q.Encode()
}

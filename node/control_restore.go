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
//	                            tables is RestoreOptions.Tables; apply=true overrides dry_run.
//	                            Responds with Restored.
func (c control) routeRestore(mux *http.ServeMux) {
	mux.HandleFunc("POST /v1/restore", func(w http.ResponseWriter, r *http.Request) {
		http.NewResponseController(w).SetReadDeadline(time.Time{}) // uploading a snapshot takes long
		q := r.URL.Query()
		opts := RestoreOptions{DryRun: q.Get("dry_run") == "true" && q.Get("apply") != "true", NoWait: q.Get("no_wait") == "true", Tables: q.Get("tables")}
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
	if filepath.Base(from) != from {
		if from, err = filepath.Abs(from); err != nil {
			return did, err
		}
	}
	return r.postRestore(ctx, from, nil, first(opts))
}

// RestoreFrom is like Restore, but this process reads the snapshot and uploads it to the node.
func (r Remote) RestoreFrom(ctx context.Context, snapshot io.Reader, opts ...RestoreOptions) (did Restored, err error) {
	observe.WarnExtraOptions(opts, r.warn)
	return r.postRestore(ctx, "", snapshot, first(opts))
}

func (r Remote) postRestore(ctx context.Context, from string, snapshot io.Reader, o RestoreOptions) (did Restored, err error) {
	if o.App != "" { // the node would not see that option, and replace all its data
		return did, backup.RefuseImport()
	}
	if err := backup.CheckTablesOption(o.Tables); err != nil {
		return did, err
	}
	if err := r.fetch(ctx, http.MethodPost, restorePath(from, o), snapshot, &did, snapshotError); err != nil {
		return did, err
	}
	return did, backup.CheckRowsKept(o.Tables, did.Spared)
}

func restorePath(from string, o RestoreOptions) string {
	q := url.Values{}
	if from != "" {
		q.Set("from", from)
	}
	if o.DryRun {
		q.Set("dry_run", "true")
	}
	if o.Tables != "" {
		q.Set("tables", o.Tables)
	}
	if o.Tables == backup.KeepRows && !o.DryRun { // nodes up to 1.4 would roll the rows back, so they must see a dry run
		q.Set("dry_run", "true")
		q.Set("apply", "true")
	}
	if o.NoWait {
		q.Set("no_wait", "true")
	}
	return "/v1/restore?" + q.Encode()
}

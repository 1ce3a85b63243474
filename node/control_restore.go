package node

import (
	"context"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"time"

	"github.com/quorate/quorate/internal/disk"
)

// routeRestore adds to the control socket:
//
//	POST /v1/restore?from=NAME  Node.Restore from a name; without one, the body is a snapshot.
//	                            dry_run=true changes nothing; no_wait=true waits for no holder.
//	                            Answers with Restored.
func (n *Node) routeRestore(mux *http.ServeMux) {
	mux.HandleFunc("POST /v1/restore", func(w http.ResponseWriter, r *http.Request) {
		http.NewResponseController(w).SetReadDeadline(time.Time{}) // uploading a snapshot takes long
		q := r.URL.Query()
		opts := RestoreOptions{DryRun: q.Get("dry_run") == "true", NoWait: q.Get("no_wait") == "true"}
		from := q.Get("from")
		if from == "" {
			path, err := n.snapshots.receive(r.Body)
			if path != "" {
				defer os.Remove(path)
			}
			if err != nil {
				answer(w, nil, err)
				return
			}
			from = path
		}
		did, err := n.Restore(r.Context(), from, opts)
		answer(w, did, err)
	})
}

// receive writes an uploaded snapshot into a file.
func (s *snapshots) receive(body io.Reader) (path string, err error) {
	if err := os.MkdirAll(s.dir.Snapshots(), 0o700); err != nil {
		return "", s.failed(err)
	}
	f, err := s.dir.TempSnapshot()
	if err != nil {
		return "", s.failed(err)
	}
	defer f.Close()
	for {
		if free, err := disk.Look(s.dir.Snapshots()); err == nil && free.Bytes < 2*minFreeBytes {
			return f.Name(), &Error{Problem: Problem{Code: "restore-space", What: "there is no room for the snapshot", Why: "writes would be refused soon", Do: disk.Room(s.dir.Snapshots(), nil)}, Err: ErrSnapshot}
		}
		_, err := io.CopyN(f, body, 1<<20)
		if err == io.EOF {
			return f.Name(), nil
		}
		if err != nil {
			return f.Name(), s.failed(err)
		}
	}
}

// Restore is [Node.Restore] of the remote node. If from has no directory part, the node looks it up
// among its snapshots and kept data.
func (r Remote) Restore(ctx context.Context, from string, opts ...RestoreOptions) (did Restored, err error) {
	if filepath.Base(from) != from {
		if from, err = filepath.Abs(from); err != nil {
			return did, err
		}
	}
	return did, r.fetch(ctx, http.MethodPost, restorePath(from, opts), nil, &did)
}

// RestoreFrom is like Restore, but this process reads the snapshot and uploads it to the node.
func (r Remote) RestoreFrom(ctx context.Context, snapshot io.Reader, opts ...RestoreOptions) (did Restored, err error) {
	return did, r.fetch(ctx, http.MethodPost, restorePath("", opts), snapshot, &did)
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

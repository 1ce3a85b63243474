package node

import (
	"net/http"
	"time"
)

// routeSnapshots adds the snapshot routes to the control socket. A refusal is a Problem as JSON.
//
//	GET    /v1/snapshots         the list, as SnapshotInfo
//	POST   /v1/snapshots         takes one, and answers with it
//	GET    /v1/snapshots/{name}  reads that one, and says what it holds
//	DELETE /v1/snapshots/{name}  removes it
//	GET    /v1/snapshot          streams a new snapshot; a connection that ends early is an error
func (n *Node) routeSnapshots(mux *http.ServeMux) {
	mux.HandleFunc("GET /v1/snapshots", func(w http.ResponseWriter, r *http.Request) {
		all, err := n.Snapshots()
		answer(w, all, err)
	})
	mux.HandleFunc("POST /v1/snapshots", func(w http.ResponseWriter, r *http.Request) {
		in, err := n.SaveSnapshot(r.Context())
		answer(w, in, err)
	})
	mux.HandleFunc("GET /v1/snapshots/{name}", func(w http.ResponseWriter, r *http.Request) {
		in, err := n.snapshots.check(r.PathValue("name"))
		answer(w, in, err)
	})
	mux.HandleFunc("DELETE /v1/snapshots/{name}", func(w http.ResponseWriter, r *http.Request) {
		answer(w, struct{}{}, n.RemoveSnapshot(r.Context(), r.PathValue("name")))
	})
	mux.HandleFunc("GET /v1/snapshot", func(w http.ResponseWriter, r *http.Request) {
		out := &begunWriter{w: w}
		if err := n.Snapshot(r.Context(), out); err != nil {
			if out.begun {
				panic(http.ErrAbortHandler) // the reader must not think that the snapshot is complete
			}
			answer(w, nil, err)
		}
	})
}

// begunWriter records whether anything was written.
type begunWriter struct {
	w     http.ResponseWriter
	begun bool
}

func (b *begunWriter) Write(p []byte) (int, error) {
	if !b.begun {
		b.begun = true
		b.w.Header().Set("Content-Type", "application/octet-stream")
	}
	return b.w.Write(p)
}

// SetWriteDeadline allows giving up on a reader that has stopped reading: see [embed.Member.SendSnapshot].
func (b *begunWriter) SetWriteDeadline(t time.Time) error {
	return http.NewResponseController(b.w).SetWriteDeadline(t)
}

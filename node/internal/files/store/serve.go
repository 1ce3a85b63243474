package store

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"io"
	"net/http"
	"time"
)

// The routes between machines:
//
//	GET  /list/NAME/SUM   the list
//	POST /parts/NAME      takes up to 512 hashes. For each, the response has a 4-byte length, and then
//	                      the part. A missing part has the length absentLength.
//
// With ?unchecked, the sender need not hash the parts. The receiver then requests a corrupt part again without that
// parameter, so that the sender discovers its corrupt file.
const (
	maxBatch     = 512
	absentLength = 1<<32 - 1

	// partWaitTimeout is how long a response waits for parts that this machine may still be fetching.
	partWaitTimeout = 300 * time.Millisecond
	// sendTimeout applies to each part.
	sendTimeout = 2 * time.Minute
)

// Route adds the routes between machines to mux.
func (s *Store) Route(mux *http.ServeMux) {
	mux.HandleFunc("GET /list/{name}/{sum}", func(w http.ResponseWriter, r *http.Request) {
		text := s.listText(r.PathValue("name"), r.PathValue("sum"))
		if text == nil {
			http.NotFound(w, r)
			return
		}
		http.NewResponseController(w).SetWriteDeadline(time.Now().Add(sendTimeout * time.Duration(1+len(text)/partSize)))
		w.Write(text)
	})
	mux.HandleFunc("POST /parts/{name}", s.serveParts)
}

// listText returns the list of a local version, complete or not; else nil.
func (s *Store) listText(name, sum string) []byte {
	vs := s.lock(name, false)
	both := []*tree{vs.complete[sum], vs.partial[sum]}
	s.mu.Unlock()
	for _, t := range both {
		if t == nil {
			continue
		}
		text, err := t.readListFile()
		if err == nil {
			return text
		}
		s.markCorrupt(t, err)
	}
	return nil
}

func (s *Store) serveParts(w http.ResponseWriter, r *http.Request) {
	hashes, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBatch*sha256.Size))
	if err != nil || len(hashes)%sha256.Size != 0 {
		http.Error(w, "the request is not a list of up to 512 hashes", http.StatusBadRequest)
		return
	}
	buf, putBuf := getBuffer()
	defer putBuf()
	check := checkStored
	if r.URL.Query().Has("unchecked") {
		check = checkSuspect
	}
	rc := http.NewResponseController(w)
	until := time.Now().Add(partWaitTimeout)
	for ; len(hashes) > 0; hashes = hashes[sha256.Size:] {
		part, ok := s.awaitPart(r.Context(), r.PathValue("name"), hash(hashes), buf, check, until, rc)
		length := uint32(absentLength)
		if ok {
			length, until = uint32(len(part)), time.Now().Add(partWaitTimeout)
		}
		rc.SetWriteDeadline(time.Now().Add(sendTimeout))
		w.Write(binary.BigEndian.AppendUint32(nil, length))
		if _, err := w.Write(part); err != nil {
			return
		}
		s.mu.Lock()
		s.counts.Sent += int64(len(part))
		s.mu.Unlock()
	}
}

func (s *Store) awaitPart(ctx context.Context, name string, h hash, buf []byte, check hashCheck, until time.Time, rc *http.ResponseController) ([]byte, bool) {
	for {
		s.mu.Lock()
		arrived := s.partsArrived.Changed()
		s.mu.Unlock()
		if part, ok := s.findPart(name, h, buf, check); ok || time.Now().After(until) {
			return part, ok
		}
		rc.Flush() // send the rest of the previous part before waiting
		select {
		case <-arrived:
		case <-time.After(time.Until(until)):
		case <-ctx.Done():
			return nil, false
		}
	}
}

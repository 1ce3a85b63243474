package store

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"
)

func TestFetchWithCorruptFiles(t *testing.T) {
	t.Parallel()
	c := content{"a": randomText(1, partSize+1), "d/b": "b", "d/c": "c"}
	good, bad := newMachine(t, ""), newMachine(t, "")
	sum := good.put(c)
	must(t, bad.fetch(t.Context(), sum, good.peer(true)))
	dir := bad.Dir("x", sum)
	corruptFile(t, filepath.Join(dir, "a"), true)
	corruptFile(t, filepath.Join(dir, "d/b"), true)

	// A machine sends no corrupt part, and then knows that its replica is corrupt.
	e := good.base().List.find("a")
	resp, err := bad.server.Client().Post(bad.server.URL+"/parts/x", "", bytes.NewReader(e.Parts[32:]))
	must(t, err)
	resp.Body.Close()
	if complete, _ := bad.PlanGC("x", []string{sum}, time.Now()); bad.Counts().Sent > 0 || len(complete) > 0 {
		t.Fatalf("it has sent %d bytes, and offers %q", bad.Counts().Sent, complete)
	}

	// It repairs the version in place, so a reader keeps its lock.
	was := stat(t, dir)
	must(t, os.Remove(filepath.Join(dir, "d/c")))
	must(t, bad.fetch(t.Context(), sum, good.peer(true)))
	bad.checkVersion(sum, c)
	if !os.SameFile(was, stat(t, dir)) || len(bad.tempEntries()) > 0 {
		t.Errorf("the directory is another one, or it has left %q", bad.tempEntries())
	}

	// A machine rejects a part that was modified in transit.
	var lied atomic.Bool
	liar := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		rec := httptest.NewRecorder()
		good.server.Config.Handler.ServeHTTP(rec, r)
		if b := rec.Body.Bytes(); r.Method == http.MethodPost && !lied.Swap(true) {
			b[4]++
		}
		w.Write(rec.Body.Bytes())
	}))
	defer liar.Close()
	m := newMachine(t, "")
	must(t, m.fetch(t.Context(), sum, Peer{ID: "liar", Addr: liar.Listener.Addr().String(), Complete: true}))
	m.checkVersion(sum, c)

	corruptFile(t, filepath.Join(dir, "d/b"), false)
	if newMachine(t, bad.cfg.Dir).IsComplete("x", sum) {
		t.Error("after a restart a version is complete in which a file was written")
	}
}

// A fetch resumes with the intact parts that an earlier process has left.
func TestFilesResumed(t *testing.T) {
	t.Parallel()
	c := content{"a": randomText(1, 2*partSize), "b": randomText(2, 2*partSize), "c": randomText(3, 2*partSize), "l": "->a"}
	source, m := newMachine(t, ""), newMachine(t, "")
	sum := source.put(c)
	ctx, cancel := context.WithCancel(t.Context())
	writes := 0
	m.cfg.Rate, m.cfg.Busy = 1, func() bool {
		writes++
		if writes == 5 {
			cancel()
		}
		return writes >= 5
	}
	if err := m.fetch(ctx, sum, source.peer(true)); err == nil || m.IsComplete("x", sum) {
		t.Fatal("the fetch was not interrupted")
	}
	corruptFile(t, m.path("x", "."+sum, "a"), true)
	m = newMachine(t, m.cfg.Dir)
	must(t, m.fetch(t.Context(), sum, source.peer(true)))
	m.checkVersion(sum, c)
	if got := m.Counts().Received; got > 3*partSize {
		t.Errorf("%d bytes have come again", got)
	}
}

// A dead peer blocks no fetch, whether it owns a share or has the complete version.
func TestFetchSkipsUnreachablePeers(t *testing.T) {
	t.Parallel()
	c := content{}
	for i := range 50 {
		c[fmt.Sprint(i)] = randomText(byte(i), 100)
	}
	source, m := newMachine(t, ""), newMachine(t, "")
	sum := source.put(c)
	unresponsive := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { <-t.Context().Done() }))
	t.Cleanup(unresponsive.Close)
	addr := unresponsive.Listener.Addr().String()
	must(t, m.fetch(t.Context(), sum, Peer{ID: "dead", Addr: addr, Complete: true}, Peer{ID: "coming", Addr: addr}, source.peer(true)))
	m.checkVersion(sum, c)
}

func TestFilesShares(t *testing.T) {
	t.Parallel()
	all := []Peer{{ID: "source", Complete: true}}
	for i := range 300 {
		all = append(all, Peer{ID: fmt.Sprint("n", i)})
	}
	requests := map[string]int{}
	for _, self := range all[1:] {
		chosen := choosePeers(self.ID, 0, all)
		if len(chosen) != maxPeers || !chosen[0].Complete {
			t.Fatalf("%s asks %d machines, first %v", self.ID, len(chosen), chosen[0])
		}
		for _, p := range chosen[1:] {
			requests[p.ID]++
			if requests[p.ID] > 2*maxPeers+1 && p.ID != self.ID {
				t.Fatalf("%s is asked by too many", p.ID)
			}
		}
	}
	// Seven machines ask the source for each part once.
	const parts = 700
	fromSource := map[hash]int{}
	for _, self := range all[1:8] {
		s := scheduler{self: self.ID, start: time.Now()}
		for i := range parts {
			s.all = append(s.all, &missingPart{hash: hash([]byte(checksum([]byte{byte(i), byte(i >> 8)}))), size: 1})
		}
		s.setPeers(slices.DeleteFunc(slices.Clone(all[:8]), func(p Peer) bool { return p == self }))
		for _, l := range s.peers {
			l.lastActive.Store(int64(time.Hour)) // nobody is late, however slow this test runs
		}
		for _, w := range s.nextBatch(s.peers["source"]) {
			fromSource[w.hash]++
		}
	}
	if counts := slices.Collect(maps.Values(fromSource)); len(counts) != parts || slices.Max(counts) != 1 {
		t.Errorf("the source sends %d parts, one of them %d times", len(counts), slices.Max(counts))
	}
}

// A source does not hash what it sends, yet discovers its corrupt file, even if the receiver turns to another machine.
func TestSourceDiscoversCorruptFile(t *testing.T) {
	t.Parallel()
	c := content{"a": randomText(1, 100)}
	good := newMachine(t, "")
	bad := newMachine(t, "")
	receiver := newMachine(t, "")
	sum := bad.put(c)
	must(t, good.fetch(t.Context(), sum, bad.peer(true)))
	corruptFile(t, filepath.Join(bad.Dir("x", sum), "a"), true)

	e := bad.base().List.find("a")
	l := &peerState{Peer: bad.peer(true)}
	f := &fetch{builder: &builder{name: "x"}, transport: bad.server.Client().Transport}
	got, err := f.fetchBatch(t.Context(), l, []*missingPart{{hash: e.partHash(0), size: e.partLen(0)}}, nil)
	if got != 0 || err == nil {
		t.Errorf("got %d parts, %v; want the receiver to find the mismatch", got, err)
	}
	if bad.IsComplete("x", sum) {
		t.Error("the source still counts its version as intact")
	}
	must(t, receiver.fetch(t.Context(), sum, bad.peer(true), good.peer(true)))
	receiver.checkVersion(sum, c)
}

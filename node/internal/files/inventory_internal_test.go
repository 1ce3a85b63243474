//go:build full

package files

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/filekeys"
	"github.com/quorate/quorate/internal/space"
)

func TestGap(t *testing.T) {
	t.Parallel()
	for g, want := range map[gap]bool{
		{holders: 5}:                                 false, // a replacement gets its copy first
		{holders: 2, hasEarlier: true}:               true,
		{holders: 2, failed: true}:                   true,
		{holders: 1, hasEarlier: true, failed: true}: false,
		{holders: 1, searched: true}:                 false,
		{}:                                           false,
		{searched: true}:                             true, // the version is lost already
		{searched: true, nodeDown: true}:             false,
	} {
		if g.isTolerable() != want {
			t.Errorf("%+v: another machine may go: %t", g, !want)
		}
	}
}

// One replica is not enough while a node that may store files is down.
func TestAbsentNodeCounts(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		waited time.Duration
		copies int
		none   bool
		want   verdict
	}{{-time.Hour, 0, false, verdictWait}, {joinTimeout, 2, false, verdictFail}, {joinTimeout, 2, true, verdictCommit}, {-time.Hour, 1, false, verdictCommit}} {
		p := &put{Replicator: New(t.Context(), Config{ID: func() string { return "self" }}), name: "x", discovery: discovery{first: time.Now().Add(-tc.waited)}}
		p.terms.Copies, p.nonStoring["down"] = tc.copies, tc.none
		p.view.machines["self"] = filekeys.Machine{}
		p.view.inventories["x"] = map[string]inventoryRecord{"self": {Inventory: filekeys.Inventory{Sums: []string{""}}}}
		if got, _, _ := p.countReplicas(nil, map[string]string{"down": "n2"}); got.decide(tc.copies) != tc.want {
			t.Errorf("%+v: %+v", tc, got)
		}
	}
}

// A put does not wait for a machine that cannot write its keys.
func TestReadOnlyMachineFails(t *testing.T) {
	t.Parallel()
	full := New(t.Context(), Config{})
	full.recordWrite(space.ErrDiskFull)
	*full.refusedSince.Load() = time.Now().Add(-2 * readOnlyDelay)
	server := httptest.NewServer(full.peerRoutes())
	defer server.Close()
	p := &put{Replicator: New(t.Context(), Config{ID: func() string { return "self" }}), name: "x", record: filekeys.Record{Put: "mine"}}
	p.transport.Transport = server.Client().Transport.(*http.Transport)
	p.Nodes = func() map[string]string { return map[string]string{"full": server.Listener.Addr().String()} }
	p.view.machines["self"], p.view.machines["full"] = filekeys.Machine{}, filekeys.Machine{}
	p.view.inventories["x"] = map[string]inventoryRecord{"self": {Inventory: filekeys.Inventory{Sums: []string{""}}}}
	for try := 1; !p.readOnly["full"] && try < 30; try++ { // on a busy machine, a response may come too late
		p.probeReadOnly(t.Context())
	}
	if got, _, _ := p.countReplicas(nil, nil); got != (replicaCount{complete: 1, failed: 1}) {
		t.Errorf("%+v", got)
	}
	full.recordWrite(nil)
	p.probeReadOnly(t.Context())
	if p.readOnly["full"] {
		t.Error("it stays read-only after a write")
	}
}

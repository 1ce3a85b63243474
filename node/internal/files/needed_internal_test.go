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
		{holders: 5}:                              false, // a replacement gets its copy first
		{holders: 2, earlier: true}:               true,
		{holders: 2, failed: true}:                true,
		{holders: 1, earlier: true, failed: true}: false,
		{holders: 1, sought: true}:                false,
		{}:                                        false,
		{sought: true}:                            true, // the version is lost already
		{sought: true, absent: true}:              false,
	} {
		if g.bearable() != want {
			t.Errorf("%+v: another machine may go: %t", g, !want)
		}
	}
}

// One copy is not enough while a node is down that may take files.
func TestAbsentNodeCounts(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		waited time.Duration
		copies int
		none   bool
		want   verdict
	}{{-time.Hour, 0, false, waits}, {joinTimeout, 2, false, fails}, {joinTimeout, 2, true, counts}, {-time.Hour, 1, false, counts}} {
		p := &put{Keeper: New(t.Context(), Config{ID: func() string { return "self" }}), name: "x", census: census{taken: time.Now().Add(-tc.waited)}}
		p.terms.Copies, p.takeNone["down"] = tc.copies, tc.none
		p.view.machines["self"], p.view.has["x"] = filekeys.Machine{}, map[string]has{"self": {Has: filekeys.Has{Sums: []string{""}}}}
		if got, _, _ := p.count(nil, map[string]string{"down": "n2"}); got.decide(tc.copies) != tc.want {
			t.Errorf("%+v: %+v", tc, got)
		}
	}
}

// A put does not wait for a machine that cannot write its keys.
func TestMuteMachineFails(t *testing.T) {
	t.Parallel()
	full := New(t.Context(), Config{})
	full.noteWrite(space.ErrDiskFull)
	*full.refusedSince.Load() = time.Now().Add(-2 * muteAfter)
	server := httptest.NewServer(full.peerRoutes())
	defer server.Close()
	p := &put{Keeper: New(t.Context(), Config{ID: func() string { return "self" }}), name: "x", record: filekeys.Record{Put: "mine"}}
	p.web.Transport = server.Client().Transport.(*http.Transport)
	p.Nodes = func() map[string]string { return map[string]string{"full": server.Listener.Addr().String()} }
	p.view.machines["self"], p.view.machines["full"] = filekeys.Machine{}, filekeys.Machine{}
	p.view.has["x"] = map[string]has{"self": {Has: filekeys.Has{Sums: []string{""}}}}
	for try := 1; !p.mute["full"] && try < 30; try++ { // on a busy machine, an answer may come too late
		p.findMute(t.Context())
	}
	if got, _, _ := p.count(nil, nil); got != (tally{whole: 1, failed: 1}) {
		t.Errorf("%+v", got)
	}
	full.noteWrite(nil)
	p.findMute(t.Context())
	if p.mute["full"] {
		t.Error("it stays mute after a write")
	}
}

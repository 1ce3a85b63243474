//go:build unix

package embed_test

import (
	"encoding/json"
	"net/http"
	"net/http/httptrace"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
)

func TestProbesReuseConnections(t *testing.T) {
	files, err := newKeys(t, "acme").WriteFiles(filepath.Join(t.TempDir(), "tls"), 0, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	c := fastConfig(t)
	c.PeerURL = strings.Replace(c.PeerURL, "http:", "https:", 1)
	c.PeerTLS = peerTLS(files)
	m := startReady(t, c)
	probe := func() (reused bool) {
		trace := &httptrace.ClientTrace{GotConn: func(conn httptrace.GotConnInfo) { reused = conn.Reused }}
		req, err := http.NewRequestWithContext(httptrace.WithClientTrace(t.Context(), trace), http.MethodGet, c.PeerURL+rafthttp.ProbingPrefix, nil)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := m.StreamClient().RoundTrip(req)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		var health struct{ OK bool }
		err = json.NewDecoder(resp.Body).Decode(&health)
		if err != nil || !health.OK {
			t.Fatalf("the probe returns %+v, %v", health, err)
		}
		return reused
	}
	for _, phase := range []string{"at the start", "after a change of the CA", "after another change"} {
		if probe() {
			t.Errorf("%s, the first probe uses an earlier connection", phase)
		}
		if !probe() {
			t.Errorf("%s, the second probe opens a connection", phase)
		}
		if err := m.Retrust(true); err != nil {
			t.Fatal(err)
		}
	}
}

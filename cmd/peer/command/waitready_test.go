package command_test

import (
	"encoding/json"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
)

// unsettledNode returns the control socket of a node that serves requests, but does not have its final role yet.
func unsettledNode(t *testing.T, members ...node.MemberStatus) string {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /v1/status", func(w http.ResponseWriter, _ *http.Request) {
		json.NewEncoder(w).Encode(node.Status{Version: node.StatusVersion, Phase: node.Running, Quorum: true, Members: members})
	})
	mux.HandleFunc("GET /livez", func(http.ResponseWriter, *http.Request) {})
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, r *http.Request) {
		if r.URL.RawQuery != "" {
			http.Error(w, "not yet", http.StatusServiceUnavailable)
		}
	})
	return serveSocket(t, mux)
}

// serveSocket serves mux on a Unix socket and returns its path.
func serveSocket(t *testing.T, mux http.Handler) string {
	dir := testenv.ShortDir(t)
	l, err := net.Listen("unix", filepath.Join(dir, "peer.sock"))
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: mux}
	go server.Serve(l)
	t.Cleanup(func() { server.Close() })
	return l.Addr().String()
}

// hungNode returns the control socket of a node without quorum, in the given phase, whose /livez has the status live.
func hungNode(t *testing.T, phase node.Phase, live int) string {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /v1/status", func(w http.ResponseWriter, _ *http.Request) {
		json.NewEncoder(w).Encode(node.Status{Version: node.StatusVersion, Phase: phase})
	})
	mux.HandleFunc("GET /livez", func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(live)
		io.WriteString(w, "the state loop has been stuck for 20s")
	})
	return serveSocket(t, mux)
}

// A probe restarts a node that hangs, and none that still starts or lacks a majority.
func TestWaitReadyNoticesAHang(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		args  string
		phase node.Phase
		live  int
		code  int
	}{
		{"", node.Running, 200, 0},
		{"", node.Running, 503, 3},
		{"", node.Starting, 200, 3},
		{"--live", node.Running, 200, 0},
		{"--live", node.Running, 503, 3},
		{"--live", node.Starting, 200, 0},
	} {
		o, ok := runWithTimeouts(t, "acme cluster wait-ready --timeout LIMIT --socket "+hungNode(t, tt.phase, tt.live)+" "+tt.args, func(o outcome) bool {
			return o.code == tt.code && (tt.live != 503 || strings.Contains(o.errs, "the state loop has been stuck"))
		})
		if !ok {
			t.Errorf("wait-ready %s of a node that is %s, and answers /livez with %d: code %d, want %d; %s",
				tt.args, tt.phase, tt.live, o.code, tt.code, o.errs)
		}
	}
}

// The cluster is usable before it is safe to stop the next machine. The exit code distinguishes the two, and the
// message gives the reason.
func TestWaitReadyForTheNextMachine(t *testing.T) {
	t.Parallel()
	self := node.MemberStatus{ID: "b", Name: "n2", Self: true, Role: "learner"}
	gone := node.MemberStatus{ID: "c", Name: "n3", Role: "voter", Gossip: "dead", RPC: "no answer"}
	for _, tt := range []struct {
		flag    string
		members []node.MemberStatus
		code    int
		why     string
	}{
		{"--usable", []node.MemberStatus{self}, 0, ""},
		{"--quorum", []node.MemberStatus{self}, 3, "it is a learner, and has not been promoted yet"},
		{"--quorum --usable", []node.MemberStatus{self}, 3, "it is a learner, and has not been promoted yet"},
		{"--quorum", []node.MemberStatus{self, gone}, 3, "the cluster would lose quorum if another node stopped: n3 is missing already"},
	} {
		t.Run(tt.flag, func(t *testing.T) {
			t.Parallel()
			o, ok := runWithTimeouts(t, "acme cluster wait-ready --timeout LIMIT --socket "+unsettledNode(t, tt.members...)+" "+tt.flag, func(o outcome) bool {
				return o.code == tt.code && strings.Contains(o.errs, tt.why) && (tt.why != "" || o.errs == "")
			})
			if !ok {
				t.Errorf("code is %d, want %d; stderr: %s, want %q", o.code, tt.code, o.errs, tt.why)
			}
			if tt.code == 3 && !strings.HasPrefix(o.errs, "acme: do not stop another node: ") {
				t.Errorf("it does not say first what to do: %s", o.errs)
			}
		})
	}
}

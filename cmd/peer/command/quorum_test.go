package command_test

import (
	"encoding/json"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quorate/quorate/cmd/peer/command"
	"github.com/quorate/quorate/node"
)

// silent is a node whose etcd accepts and never answers. It returns the path of
// its control socket.
func silent(t *testing.T, quorum bool) string {
	return nodeWith(t, quorum, func(net.Listener) {})
}

// nodeWith is a node whose etcd is what serve makes of its socket.
func nodeWith(t *testing.T, quorum bool, serve func(net.Listener)) string {
	dir, err := os.MkdirTemp("", "q") // a socket's path has at most 107 bytes
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	listen := func(name string) net.Listener {
		l, err := net.Listen("unix", filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { l.Close() })
		return l
	}
	etcd := listen("etcd.sock")
	serve(etcd)
	mux := http.NewServeMux()
	mux.HandleFunc("GET /v1/status", func(w http.ResponseWriter, _ *http.Request) {
		s := node.Status{Version: node.StatusVersion, Phase: node.Running, Quorum: quorum, Etcd: node.EtcdStatus{Socket: etcd.Addr().String()}}
		if !quorum {
			s.Problems = []node.Problem{{Code: "no-quorum", What: "no raft leader is known", Why: "gw-b is down", Do: "start it, or see peer status there"}}
		}
		json.NewEncoder(w).Encode(s)
	})
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "gw-b is down", http.StatusServiceUnavailable)
	})
	control := listen("peer.sock")
	server := &http.Server{Handler: mux}
	go server.Serve(control)
	t.Cleanup(func() { server.Close() })
	return control.Addr().String()
}

// Without quorum nothing answers: that has a code of its own, and names who is
// missing. With quorum it is a time-out.
func TestNoAnswer(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		args   string
		quorum bool
		code   int
		err    string
	}{
		{"kv get k --timeout 500ms", false, 4, "gw-b is down"},
		{"kv put k v --timeout 500ms", false, 4, "gw-b is down"},
		{"kv ls --timeout 500ms", false, 4, "gw-b is down"},
		{"kv get k --timeout 500ms", true, 3, "no answer within 500ms"},
		{"queue enqueue q 1 --timeout 500ms", false, 4, "or enqueue with --id"}, // again without it, there may be two
		{"wait-ready", false, 0, ""},
		{"wait-ready --quorum --timeout 500ms", false, 4, "gw-b is down"},
		{"lock x --timeout 500ms -- true", false, 4, `lock "x" was not acquired`},
		{"lock x --try --timeout 500ms -- true", false, 4, `lock "x" was not acquired`},
	} {
		t.Run(tt.args, func(t *testing.T) {
			t.Parallel()
			app, _, errs := acme()
			args := append([]string{"acme", "--socket", silent(t, tt.quorum), "cluster"}, strings.Fields(tt.args)...)
			if code := command.Run(t.Context(), app, args); code != tt.code {
				t.Errorf("code is %d, want %d; stderr: %s", code, tt.code, errs)
			}
			if !strings.Contains(errs.String(), tt.err) || tt.err == "" && errs.Len() > 0 {
				t.Errorf("stderr is %q, want %q", errs, tt.err)
			}
		})
	}
}

// Who waits for quorum in vain is told who is missing and what to do, in words.
func TestWaitReadySaysWhy(t *testing.T) {
	t.Parallel()
	for quorum, why := range map[bool]string{false: "no raft leader is known: gw-b is down", true: "no majority of the members answers"} {
		socket := silent(t, quorum)
		app, _, errs := acme()
		command.Run(t.Context(), app, strings.Fields("acme cluster wait-ready --quorum --timeout 500ms --socket "+socket))
		want := "acme: the node had no quorum within 500ms\nacme: why: " + why + "\nacme: do: acme cluster status --socket " + socket + " shows its problems\n"
		if errs.String() != want {
			t.Errorf("got\n%s\nwant\n%s", errs, want)
		}
	}
}

// What is said to do next can be pasted: it is called as in this product, and asks
// the node that was named.
func TestCommandsToPaste(t *testing.T) {
	t.Parallel()
	socket := silent(t, false)
	for _, tt := range []struct{ args, want string }{
		{"lock x --timeout 500ms -- true", "acme: do: see who is missing: acme cluster --socket " + socket + " status\n"},
		{"kv get k --timeout 500ms", "acme: do: see which members are down: acme cluster status --socket " + socket + "\n"},
		{"status", "  do:  start it, or see acme cluster status there\n"},
	} {
		app, out, errs := acme()
		command.Run(t.Context(), app, append([]string{"acme", "cluster", "--socket", socket}, strings.Fields(tt.args)...))
		if said := out.String() + errs.String(); !strings.Contains(said, tt.want) || strings.Contains(said, "peer status") {
			t.Errorf("%s said\n%s\nwant %s", tt.args, said, tt.want)
		}
	}
}

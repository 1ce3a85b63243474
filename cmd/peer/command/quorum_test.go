package command_test

import (
	"encoding/json"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
)

// unresponsiveNode returns the control socket of a node whose etcd accepts connections and never responds.
func unresponsiveNode(t *testing.T, quorum bool) string {
	return nodeWith(t, quorum, func(net.Listener) {})
}

// nodeWith returns the control socket of a fake node whose etcd socket is handled by serve.
func nodeWith(t *testing.T, quorum bool, serve func(net.Listener), edits ...func(*node.Status)) string {
	dir := testenv.ShortDir(t)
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
	mux.HandleFunc("GET /livez", func(http.ResponseWriter, *http.Request) {})
	mux.HandleFunc("GET /v1/status", func(w http.ResponseWriter, _ *http.Request) {
		s := node.Status{Version: node.StatusVersion, Phase: node.Running, Quorum: quorum, Etcd: node.EtcdStatus{Socket: etcd.Addr().String()}}
		if !quorum {
			s.Problems = []node.Problem{{Code: "no-quorum", What: "no raft leader is known", Why: "gw-b is down", Do: "start it, or see peer status there"}}
		}
		for _, edit := range edits {
			edit(&s)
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

// No response without quorum has its own exit code, and names the missing member. With quorum it is a timeout.
func TestNoResponse(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		args   string
		quorum bool
		code   int
		err    string
	}{
		{"kv get k --timeout LIMIT", false, 4, "gw-b is down"},
		{"kv put k v --timeout LIMIT", false, 4, "gw-b is down"},
		{"kv ls --timeout LIMIT", false, 4, "gw-b is down"},
		{"kv ls --timeout LIMIT", true, 3, "the node has quorum, so it may be slow or busy"},
		{"kv get k --timeout LIMIT", true, 1, "timed out after"}, // 3 would say that there is no such key
		{"queue lookup q a --timeout LIMIT", true, 1, "timed out after"},
		{"setting set s 1 --if-version 1 --timeout LIMIT", true, 1, "timed out after"},
		{"schedule trigger s --timeout LIMIT", true, 1, "timed out after"},
		{"registry resolve api", true, 4, "could not be read"},
		{"queue enqueue q 1 --timeout LIMIT", false, 4, "or enqueue with --id"}, // a retry without it may create a duplicate
		{"wait-ready", false, 0, ""},
		{"wait-ready --quorum --timeout LIMIT", false, 4, "gw-b is down"},
		{"lock x --timeout LIMIT -- true", false, 4, `waiting for lock "x"`},
		{"lock x --try --timeout LIMIT -- true", false, 4, `waiting for lock "x"`},
	} {
		t.Run(tt.args, func(t *testing.T) {
			t.Parallel()
			o, ok := runWithTimeouts(t, "acme --socket "+unresponsiveNode(t, tt.quorum)+" cluster "+tt.args, func(o outcome) bool {
				named := o.code != 3 || strings.Contains(o.errs, "timed out after "+o.timeout)
				return o.code == tt.code && named && strings.Contains(o.errs, tt.err) && (tt.err != "" || o.errs == "")
			})
			if !ok {
				t.Errorf("code is %d, want %d; stderr is %q, want %q", o.code, tt.code, o.errs, tt.err)
			}
		})
	}
}

// When wait-ready --quorum times out, it names the missing member and the next step.
func TestWaitReadySaysWhy(t *testing.T) {
	t.Parallel()
	for quorum, why := range map[bool]string{false: "no raft leader is known: gw-b is down", true: "a majority of the members is unreachable"} {
		socket := unresponsiveNode(t, quorum)
		want := func(o outcome) string {
			return "acme: the node had no quorum within " + o.timeout + "\nacme: why: " + why +
				"\nacme: do: acme cluster status --socket " + socket + " shows its problems\n"
		}
		args := "acme cluster wait-ready --quorum --timeout LIMIT --socket " + socket
		if o, ok := runWithTimeouts(t, args, func(o outcome) bool { return o.errs == want(o) }); !ok {
			t.Errorf("got\n%s\nwant\n%s", o.errs, want(o))
		}
	}
}

// Suggested commands can be pasted: they use the product's command name and the given socket.
func TestCommandsToPaste(t *testing.T) {
	t.Parallel()
	socket := unresponsiveNode(t, false)
	for _, tt := range []struct{ args, want string }{
		{"lock x --timeout LIMIT -- true", "acme: do: see who is missing: acme cluster --socket " + socket + " status\n"},
		{"kv get k --timeout LIMIT", "acme: do: see which members are down: acme cluster status --socket " + socket + "\n"},
		{"status", "  do:  start it, or see acme cluster status there\n"},
	} {
		o, ok := runWithTimeouts(t, "acme cluster --socket "+socket+" "+tt.args, func(o outcome) bool {
			return strings.Contains(o.out+o.errs, tt.want) && !strings.Contains(o.out+o.errs, "peer status")
		})
		if !ok {
			t.Errorf("%s said\n%s\nwant %s", tt.args, o.out+o.errs, tt.want)
		}
	}
}

func TestStartingNodeNamesItsWait(t *testing.T) {
	t.Parallel()
	const cause = "this node waits for an address on the interface wg0"
	socket := nodeWith(t, false, func(net.Listener) {}, func(s *node.Status) {
		s.Phase = node.Starting
		s.Problems = []node.Problem{{Code: "advertise", What: cause}}
	})
	for _, args := range []string{"kv get k", "wait-ready"} {
		o, ok := runWithTimeouts(t, "acme cluster --socket "+socket+" "+args+" --timeout LIMIT", func(o outcome) bool {
			return strings.Contains(o.errs, cause) && !strings.Contains(o.errs, "members are down")
		})
		if !ok {
			t.Errorf("%s: %s", args, o.errs)
		}
	}
}

package front

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// renderHAProxy sends the paths of the table "routes" to the servers of the service "web". HAProxy checks no health and
// repeats no request, so only a new file takes a server out.
func renderHAProxy(n *node.Node, tx *recipes.Tx) (string, error) {
	var text strings.Builder
	text.WriteString("defaults\n\tmode http\n\tretries 0\n\ttimeout connect 5s\n\ttimeout client 5s\n\ttimeout server 5s\n")
	text.WriteString("frontend all\n\tbind fd@3\n")
	routes, err := recipes.NewTable[string](n, "routes").List(tx)
	for _, route := range routes {
		fmt.Fprintf(&text, "\tuse_backend web if { path %s }\n", route.Value)
	}
	text.WriteString("backend web\n\tbalance roundrobin\n")
	instances, _ := n.Service("web").List()
	for _, in := range instances {
		if in.Serves() {
			fmt.Fprintf(&text, "\tserver %s %s\n", in.ID, in.Addr)
		}
	}
	return text.String(), err
}

// A restartingProxy is an HAProxy that is restarted on the same open port for each new file.
type restartingProxy struct {
	program, config string
	port            *os.File
	cmd             *exec.Cmd
}

func (p *restartingProxy) install(_ context.Context, text string) error {
	if err := os.WriteFile(p.config, []byte(text), 0o600); err != nil {
		return err
	}
	p.stop()
	cmd := exec.Command(p.program, "-db", "-q", "-f", p.config)
	cmd.ExtraFiles, cmd.Stderr = []*os.File{p.port}, os.Stderr
	if err := cmd.Start(); err != nil {
		return err
	}
	p.cmd = cmd
	return nil
}

func (p *restartingProxy) stop() {
	if p.cmd != nil {
		_ = p.cmd.Process.Kill() // Wait reports the same
		_ = p.cmd.Wait()
		p.cmd = nil
	}
}

// awaitServers waits until twelve requests in a row are answered by exactly these servers; "" is a failure.
func awaitServers(t *testing.T, url string, want ...string) {
	t.Helper()
	for end := time.Now().Add(patience); ; time.Sleep(50 * time.Millisecond) {
		var got []string
		for range 12 {
			got = append(got, ask(url))
		}
		slices.Sort(got)
		if got = slices.Compact(got); slices.Equal(got, want) {
			return
		}
		if time.Now().After(end) {
			t.Fatalf("%s is served by %q, want %q", url, got, want)
		}
	}
}

func TestHAProxyFollowsDerivedFile(t *testing.T) {
	t.Parallel()
	proxy := &restartingProxy{program: installed(t, "haproxy"), config: filepath.Join(t.TempDir(), "haproxy.cfg")}
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	check(err)
	defer listener.Close()
	proxy.port, err = listener.(*net.TCPListener).File()
	check(err)
	defer proxy.port.Close()
	defer proxy.stop()

	machines, servers := nodetest.Cluster(t, 3, node.Config{TTL: 3 * time.Second}), map[string]*httptest.Server{}
	for i, name := range []string{"a", "b", "c"} {
		servers[name] = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, name) }))
		defer servers[name].Close()
		_, err := machines.Node(i).Register(t.Context(), recipes.Instance{Service: "web", ID: name, Addr: servers[name].Listener.Addr().String()})
		check(err)
	}
	n, shop := machines.Node(0), "http://"+listener.Addr().String()+"/shop"
	var deriving sync.WaitGroup
	defer deriving.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	deriving.Go(func() {
		_ = recipes.Derive(ctx, n, "haproxy", func(tx *recipes.Tx) (string, error) { return renderHAProxy(n, tx) }, proxy.install)
	})

	awaitServers(t, shop, "")
	_, err = n.Etcd().Put(ctx, "routes/shop", `"/shop"`)
	check(err)
	awaitServers(t, shop, "a", "b", "c")
	machines.Kill(2)
	servers["c"].Close()
	awaitServers(t, shop, "a", "b")
	check(n.Service("web").Drain(ctx, "b"))
	awaitServers(t, shop, "a")
	check(n.Service("web").Undrain(ctx, "b"))
	awaitServers(t, shop, "a", "b")
	_, err = n.Etcd().Delete(ctx, "routes/shop")
	check(err)
	awaitServers(t, shop, "")
}

package page

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/quorate/quorate/internal/listen"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

const nginxConfig = `daemon off; master_process off; pid %[1]s/pid; error_log stderr warn;
events {}
http {
	access_log off;
	client_body_temp_path %[1]s; proxy_temp_path %[1]s; fastcgi_temp_path %[1]s; uwsgi_temp_path %[1]s; scgi_temp_path %[1]s;
	server {
		listen %[2]s;
		location /admin/cluster/ {
			auth_basic acme; auth_basic_user_file %[1]s/users;
			proxy_set_header Host $http_host;
			proxy_pass %[3]s;
		}
	}
}`

// serveBehindNginx serves the page of n as the manual says: behind a login, and below a prefix. The URL has the login.
func serveBehindNginx(t *testing.T, n *node.Node, o node.HandlerOptions) string {
	nginx, err := exec.LookPath("nginx")
	if err != nil {
		t.Skip("nginx is not installed")
	}
	port, release, err := listen.ReservePorts(1)
	check(t, err)
	t.Cleanup(release)
	addr, dir := fmt.Sprint("127.0.0.1:", port), t.TempDir()
	o.Hosts = []string{addr}
	server := httptest.NewServer(http.StripPrefix("/admin/cluster", n.Handler(o)))
	t.Cleanup(func() { server.CloseClientConnections(); server.Close() })
	check(t, os.WriteFile(filepath.Join(dir, "users"), []byte("admin:{PLAIN}secret\n"), 0o600))
	check(t, os.WriteFile(filepath.Join(dir, "conf"), fmt.Appendf(nil, nginxConfig, dir, addr, server.URL), 0o600))
	cmd := exec.CommandContext(t.Context(), nginx, "-e", "stderr", "-c", filepath.Join(dir, "conf"))
	cmd.Stderr = t.Output()
	check(t, cmd.Start())
	t.Cleanup(func() { cmd.Wait() })
	for end := time.Now().Add(patience); ; time.Sleep(20 * time.Millisecond) {
		conn, err := net.Dial("tcp", addr)
		if err == nil {
			conn.Close()
			return "http://admin:secret@" + addr + "/admin/cluster/"
		}
		if time.Now().After(end) {
			t.Fatal(err)
		}
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// An operator drains a service on a phone.
func TestDrainBehindProxy(t *testing.T) {
	b := openTab(t)
	n, ctx := nodetest.New(t), t.Context()
	const service = "shop/web"
	var instances []*recipes.Registration
	for i := range 3 {
		r, err := n.Register(ctx, recipes.Instance{Service: service, ID: fmt.Sprint("web", i), Addr: fmt.Sprint("10.0.0.1:800", i)})
		check(t, err)
		instances = append(instances, r)
	}
	url := serveBehindNginx(t, n, node.HandlerOptions{Operate: true})
	b.resize(390, 720, "light")
	do(b, chromedp.Navigate(url))
	b.follow(`#services th a`)
	eval[bool](b, `window.confirm = () => true; true`)
	row := func(i int) string { return fmt.Sprintf("#instances tbody tr:nth-child(%d)", i+1) }
	press := func(i int, result string) {
		t.Helper()
		eval[bool](b, fmt.Sprintf(`{ const b = document.querySelector("%s .buttons button"); b.focus(); b.click(); } true`, row(i)))
		b.await(fmt.Sprintf(`!document.querySelector("[aria-disabled]") && !!document.querySelector("%s .outcome")?.textContent.includes(%q)`, row(i), result))
		b.await(fmt.Sprintf(`document.activeElement == document.querySelector("%s .buttons button")`, row(i)))
	}
	const noResult = `!document.querySelector(".outcome")`

	press(0, "web0 is drained")
	check(t, n.Service(service).Undrain(ctx, "web0"))
	b.await(noResult)

	press(0, "web0 is drained")
	press(1, "web1 is drained")
	press(2, "force the drain: peer registry drain --force shop/web web2")
	b.await(`[...document.querySelectorAll("#instances :is(th[scope=row], .buttons button)")].every(e => {
		e.scrollIntoView({block: "end"});
		const r = e.getBoundingClientRect();
		return e.contains(document.elementFromPoint(r.left + 5, r.bottom - 5));
	})`)
	b.look("refused drain")
	b.resize(390, 720, "light")
	do(b, chromedp.Click(chromedp.CSS(row(2)+" .outcome button")))
	b.await(`!document.querySelector(".outcome .bad")`)

	press(2, "no other instance serves")
	check(t, n.Service(service).Undrain(ctx, "web1"))
	b.await(noResult)

	for _, r := range instances {
		check(t, r.Close(ctx))
	}
	do(b, chromedp.Navigate(url))
	b.await(`document.querySelector("#services td")?.textContent.includes("a drain is still in effect") ?? false`)
	b.follow(`#services th a`)
	do(b, chromedp.Click(`#instances button`))
	b.await(`document.querySelector("#instances > .outcome")?.textContent.includes("web0 is no longer drained") ?? false`)
}

func TestRowKeysBehindProxy(t *testing.T) {
	b := openTab(t)
	n, ctx := nodetest.New(t), t.Context()
	users := recipes.NewTable[bool](n, "users")
	check(t, recipes.Transact(ctx, n, func(tx *recipes.Tx) error {
		users.Put(tx, "ann@example.com", true)
		users.Put(tx, "bob@example.com", false)
		return nil
	}))
	me, err := n.Register(ctx, recipes.Instance{Service: "mailers", Addr: recipes.NoAddr})
	check(t, err)
	go users.Reconcile(ctx, recipes.Reconciler[bool]{Among: me, Run: func(ctx context.Context, row recipes.Row[bool], _ *recipes.Held) error {
		if !row.Value {
			return errors.New("no mailbox " + row.Key)
		}
		<-ctx.Done()
		return nil
	}})
	const hasKey = `document.documentElement.outerHTML.includes("@example.com")`
	do(b, chromedp.Navigate(serveBehindNginx(t, n, node.HandlerOptions{})))
	b.await(`document.querySelector(".problem")?.textContent.includes('table "users" keeps failing') ?? false`)
	b.await(`document.querySelector("#services").textContent.includes("users/#") && !` + hasKey)
	b.look("hidden keys")
	b.follow(`#services a[href^="?assignments"]`)
	b.await(`document.querySelector("#assignments tbody th").textContent.startsWith("users/#") && !` + hasKey)

	b.follow(`h1 a`)
	b.await(`location.hash == "#problems" && document.querySelector("#problems h2").textContent.includes("keeps failing")`)
	do(b, chromedp.Navigate(serveBehindNginx(t, n, node.HandlerOptions{Operate: true})))
	b.await(hasKey)
}

package page

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// anotherTab opens a tab in the same browser, which shares its connections.
func (b *tab) anotherTab() *tab {
	ctx, cancel := chromedp.NewContext(b.ctx)
	b.t.Cleanup(cancel)
	if err := chromedp.Listen(ctx, func(any) {}); err != nil { // it attaches the tab for the life of ctx
		b.t.Fatal(err)
	}
	return &tab{t: b.t, ctx: ctx}
}

// A browser has six connections to a server, so tabs that each kept one would block the rest.
func TestEightTabs(t *testing.T) {
	b := openTab(t)
	n := nodetest.New(t)
	var open atomic.Int64
	handler := n.Handler(node.HandlerOptions{Operate: true})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		open.Add(1)
		defer open.Add(-1)
		handler.ServeHTTP(w, r)
	}))
	defer server.Close()
	defer server.CloseClientConnections()
	var tabs []*tab
	for range 8 {
		tab := b.anotherTab()
		do(tab, chromedp.Navigate(server.URL))
		tabs = append(tabs, tab)
	}
	if _, err := recipes.NewQueue[int](n, "mail").Enqueue(t.Context(), 1); err != nil {
		t.Fatal(err)
	}
	for _, tab := range tabs {
		tab.await(`document.querySelector("#queues") != null && document.getElementById("lost").hidden`)
	}
	for end := time.Now().Add(patience); open.Load() > 0; time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("the tabs keep %d requests open", open.Load())
		}
	}
	do(b, chromedp.Navigate(server.URL+"/?queue=mail"))
	eval[bool](b, `window.confirm = () => true; document.querySelector("#jobs button").click(); true`)
	b.await(`document.querySelector("#jobs [role=status]").textContent == "Cancelled."`)
}

// The URL has the login, as on a wall display. Then the login expires, far down the page.
func TestLogin(t *testing.T) {
	b := openTab(t)
	n := nodetest.New(t)
	var expired atomic.Bool
	handler := n.Handler(node.HandlerOptions{Operate: true})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch _, _, ok := r.BasicAuth(); {
		case expired.Load():
			http.Redirect(w, r, "/login", http.StatusSeeOther)
		case ok:
			handler.ServeHTTP(w, r)
		default:
			w.Header().Set("WWW-Authenticate", `Basic realm="acme"`)
			w.WriteHeader(http.StatusUnauthorized)
		}
	}))
	defer server.Close()
	defer server.CloseClientConnections()
	bookmark := strings.Replace(server.URL, "//", "//admin:secret@", 1)
	b.resize(768, 400, "light")
	do(b, chromedp.Navigate(bookmark))
	for i := range 5 {
		if _, err := recipes.NewQueue[int](n, fmt.Sprint("mail", i)).Enqueue(t.Context(), 1); err != nil {
			t.Fatal(err)
		}
	}
	b.await(`document.querySelector("nav .bad a")?.hash == "#queues" && document.querySelectorAll("#queues tbody tr").length == 5`) // they have no consumer
	b.look("queues without consumers")
	b.resize(768, 400, "light")

	expired.Store(true)
	b.await(`scrollTo(0, 1e6), scrollY > 100 && document.title == "Login expired"`)
	b.await(`(r => r.height > 0 && r.top >= 0)(document.getElementById("lost").getBoundingClientRect())`)
	expired.Store(false)
	b.await(`document.getElementById("lost").hidden`)

	do(b, chromedp.Navigate(bookmark+"/?queue=mail0"))
	eval[bool](b, `window.confirm = () => true; true`)
	do(b, chromedp.Click(`#jobs button`))
	b.await(`document.querySelector("#jobs [role=status]").textContent == "Cancelled."`)
}

package page

import (
	"context"
	"errors"
	"fmt"
	"net/http/httptest"
	"testing"

	"github.com/chromedp/chromedp"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/setting"
)

// awaitText waits until the first element that matches has the text.
func (b *tab) awaitText(selector, text string) {
	b.t.Helper()
	b.await(fmt.Sprintf(`document.querySelector(%q)?.textContent.includes(%q) ?? false`, selector, text))
}

// serveObjects starts a node, and returns a function that opens one of its pages.
func serveObjects(t *testing.T) (b *tab, n *node.Node, open func(query string)) {
	b, n = openTab(t), nodetest.New(t)
	server := httptest.NewServer(n.Handler(node.HandlerOptions{Topics: true, Operate: true}))
	t.Cleanup(func() { server.CloseClientConnections(); server.Close() })
	return b, n, func(query string) { do(b, chromedp.Navigate(server.URL+"/"+query)) }
}

func TestObjectPages(t *testing.T) {
	b, n, open := serveObjects(t)
	ctx := t.Context()

	_, err := n.Semaphore("uploads", 5).Acquire(ctx, 2)
	check(t, err)
	open("?semaphore=uploads")
	b.awaitText(".summary", "Its limit is 5, of which 2 are in use")
	b.awaitText("h1", "Healthy")

	_, err = n.Election("primary", recipes.ElectionOptions{Priority: 7}).Campaign(ctx, "10.0.0.1:5432")
	check(t, err)
	go n.Election("primary", recipes.ElectionOptions{Priority: 3}).Campaign(ctx, "10.0.0.2:5432")
	open("?election=primary")
	b.await(`[...document.querySelectorAll("[data-head=Value], [data-head=Priority]")].map(e => e.textContent).join() == "10.0.0.1:5432,7,10.0.0.2:5432,3"`)
	b.look("election")

	_, err = setting.New(n, "colour", "").Set(ctx, "blue")
	check(t, err)
	open("?setting=colour")
	b.awaitText("[data-head=Changed]", " ago, by "+n.Recipes().Owner())

	topic := recipes.NewTopic[int](n, "orders")
	_, err = topic.Publish(ctx, 1)
	check(t, err)
	open("?topic=orders")
	b.awaitText(".summary", "Messages retained: 1,")
	b.awaitText("#subscribers", "It has no named subscriber")
	go topic.Subscribe(ctx, "billing", func(context.Context, *recipes.Message[int]) error { return errors.New("no paper") })
	b.awaitText("#subscribers tbody", "billing")
	_, err = topic.Publish(ctx, 2)
	check(t, err)
	b.awaitText("#subscribers td.bad", "it is stuck at its next message")
	b.awaitText(`h1.bad a[href="#subscribers"]`, "Needs attention")
	b.look("stuck subscriber")
	b.quiet()

	open("?list=bogus")
	b.awaitText("h2#unknown-title", "No such list")
}

// The instance is dead, so it never confirms the drain.
func TestUnconfirmedDrain(t *testing.T) {
	b, n, open := serveObjects(t)
	ctx := t.Context()
	for _, id := range []string{"dead", "web"} {
		r, err := n.Register(ctx, recipes.Instance{Service: "web", ID: id, Addr: id + ":80"})
		check(t, err)
		if id == "dead" { // leave its record behind, as a crash does until the lease expires
			got, err := n.Etcd().Get(ctx, "/quorate/v1/svc/web/", clientv3.WithPrefix())
			check(t, errors.Join(err, r.Close(ctx)))
			_, err = n.Etcd().Put(ctx, string(got.Kvs[0].Key), string(got.Kvs[0].Value))
			check(t, err)
		}
	}
	open("?service=web")
	eval[bool](b, `window.confirm = () => true; true`)
	do(b, chromedp.Click(`#instances button`))
	b.awaitText("[data-head=Drained]", "not yet")
	b.await(`document.querySelectorAll("#instances tbody tr").length == 2 && document.querySelector("#instances button").ariaDisabled == "true"`)
	b.look("waiting drain")
}

type weakPassword string

func (p weakPassword) Validate() error {
	if p == "" {
		return nil
	}
	return fmt.Errorf("%s is too weak", p)
}

func TestSettingBecomesSecret(t *testing.T) {
	b, n, open := serveObjects(t)
	_, err := setting.New(n, "password", "").Set(t.Context(), "hunter2")
	check(t, err)
	password := setting.New(n, "password", weakPassword(""))
	password.Load()
	open("")
	b.awaitText("#events", "hunter2 is too weak")
	check(t, password.MarkSecret(t.Context(), true))
	b.await(`!document.documentElement.outerHTML.includes("hunter2")`)
	b.awaitText("#events", "setting_refused")
}

package page

import (
	"context"
	"errors"
	"net/http/httptest"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// In the morning, the page shows what happened before the node was killed.
func TestJournalOnPage(t *testing.T) {
	b := openTab(t)
	c := nodetest.Cluster(t, 1)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	mails := recipes.NewQueue[int](c.Node(0), "mails", recipes.QueueOptions{MaxAttempts: 1})
	go mails.Consume(ctx, 1, func(context.Context, *recipes.Delivery[int]) error { return errors.New("550 <b>no such mailbox</b>") })
	_, err := mails.Enqueue(ctx, 1)
	if err := errors.Join(err, node.Remote{Socket: c.Node(0).Socket()}.RecordChange(ctx, "setting set", "limits")); err != nil {
		t.Fatal(err)
	}
	for e := range c.Node(0).Events(ctx) {
		if e.Type == "item_dead" {
			break
		}
	}
	c.Kill(0)
	n := c.Restart(0)
	videos := recipes.NewQueue[int](n, "videos")
	go videos.Consume(ctx, 1, func(context.Context, *recipes.Delivery[int]) error { <-ctx.Done(); return nil })
	if err := n.Ready(ctx); err != nil {
		t.Fatal(err)
	}
	if _, err := videos.Enqueue(ctx, 1); err != nil {
		t.Fatal(err)
	}

	server := httptest.NewServer(n.Handler())
	defer server.Close()
	defer server.CloseClientConnections()
	do(b, chromedp.Navigate(server.URL))
	b.await(`["did not shut down gracefully", "550 <b>no such mailbox</b>", "(process "].every(text => document.querySelector("#events").textContent.includes(text))`)
	b.await(`/longest: .*by n1:.*attempt 1, for /.test(document.querySelector("#queues").textContent)`)
	b.look("journal")
	b.quiet()
	do(b, chromedp.Navigate("about:blank"))
}

package page

import (
	"context"
	"errors"
	"flag"
	"net/http/httptest"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/schedule"
	"github.com/quorate/quorate/recipes/setting"
)

var update = flag.Bool("update", false, "take docs/status-page.png anew")

// TestPicture takes the picture in the README: three machines at work, of which one was
// just switched off.
//
//	go test -run TestPicture ./page -update
func TestPicture(t *testing.T) {
	if !*update {
		t.Skip("it only makes docs/status-page.png anew, if -update says so")
	}
	b := openTab(t)
	names := []string{"box1", "box2", "box3"}
	var cfg []node.Config
	secret := node.SecretText(node.NewSecret())
	for _, name := range names {
		cfg = append(cfg, node.Config{Name: name, Cluster: "acme", Secret: secret})
	}
	c := nodetest.Cluster(t, 3, cfg...)
	ctx, cancel := context.WithCancel(t.Context())
	var work sync.WaitGroup
	defer func() { cancel(); work.Wait() }()
	for i, n := range c.Nodes() {
		work.Go(func() { atWork(ctx, n, i) })
		time.Sleep(300 * time.Millisecond) // so that box1 is the first in each line
	}
	mail := recipes.NewQueue[string](c.Node(1).Recipes(), "mail")
	for _, to := range append([]string{"", ""}, slices.Repeat([]string{"sales@example.org"}, 40)...) {
		if _, err := mail.Enqueue(ctx, to); err != nil {
			t.Fatal(err)
		}
	}
	_, err := setting.New(c.Node(0), "limits", map[string]int{}).Set(ctx, map[string]int{"requests_per_minute": 600})
	if err != nil {
		t.Fatal(err)
	}
	for err = schedule.ErrNotFound; errors.Is(err, schedule.ErrNotFound); time.Sleep(100 * time.Millisecond) {
		err = schedule.Trigger(ctx, c.Node(1), "nightly-report")
	}
	if err != nil {
		t.Fatal(err)
	}

	server := httptest.NewServer(c.Node(1).Handler())
	defer server.Close()
	defer server.CloseClientConnections() // of the events, which have no end
	b.resize(1200, 1200, "light")
	do(b, chromedp.Navigate(server.URL))
	b.await(`document.querySelector("#schedules td")?.textContent.includes("ago") && document.querySelector("#settings")?.textContent.includes("3 of 3")`)
	c.Kill(0)
	b.await(`document.querySelector("h1").textContent == "Needs attention" && [...document.querySelectorAll("#elections td")].some(e => e.textContent.startsWith("box2"))`)
	b.await(`document.querySelector("#machines .leader") != null && document.querySelector(".problem")?.textContent.includes("Also reported by") == true`)
	b.await(`document.querySelectorAll("#services .line").length == 2 && document.querySelector("#services").textContent.includes("keys: 6")`)
	b.resize(1200, eval[int64](b, `document.querySelector("#settings").offsetTop - 16`), "light")
	b.picture("../../docs/status-page.png", chromedp.CaptureScreenshot())
}

// atWork is what a program on each of the machines does.
func atWork(ctx context.Context, n *node.Node, i int) {
	name := n.Status().Name
	var all sync.WaitGroup
	defer all.Wait()
	lead := func(ctx context.Context, _ *recipes.Leadership) error { <-ctx.Done(); return nil }
	all.Go(func() { n.Election("service-address").Run(ctx, name, lead) })
	all.Go(func() { n.Mutex("migrate-database").Lock(ctx) })
	all.Go(func() {
		recipes.NewQueue[string](n.Recipes(), "mail").Consume(ctx, 2, func(ctx context.Context, d *recipes.Delivery[string]) error {
			if d.Value == "" {
				return recipes.Reject("the mail has no recipient")
			}
			<-ctx.Done()
			return ctx.Err()
		})
	})
	poller, err := n.Register(ctx, recipes.Instance{Service: "sensors", ID: name, Addr: recipes.NoAddr, EvenShares: true})
	if err != nil {
		return
	}
	all.Go(func() {
		sensors := slices.Values([]string{"dock", "gate", "hall", "lobby", "roof", "yard"})
		poller.RunAssigned(ctx, sensors, func(ctx context.Context, _ string, _ *recipes.Held) error { <-ctx.Done(); return nil })
	})
	me, err := n.Register(ctx, recipes.Instance{Service: "api", ID: name, Addr: "10.0.0." + string(rune('1'+i)) + ":8080"})
	if err != nil {
		return
	}
	all.Go(func() {
		setting.New(n, "limits", map[string]int{}).Apply(ctx, me, func(context.Context, setting.Version[map[string]int]) error { return nil })
	})
	all.Go(func() {
		schedule.Run(ctx, n, "nightly-report", schedule.Every(24*time.Hour), func(ctx context.Context, _ *schedule.Job) error { return nil })
	})
}

package page

import (
	"context"
	"errors"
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
	"github.com/quorate/quorate/recipes/schedule"
)

// serveOperable serves the page of n with its buttons. While hangs is set, their requests get no response.
func serveOperable(t *testing.T, n *node.Node) (url string, hangs *atomic.Bool) {
	handler, hangs := n.Handler(node.HandlerOptions{Operate: true}), new(atomic.Bool)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet && hangs.Load() {
			<-r.Context().Done()
			return
		}
		handler.ServeHTTP(w, r)
	}))
	t.Cleanup(func() { server.CloseClientConnections(); server.Close() })
	return server.URL, hangs
}

func TestServicePage(t *testing.T) {
	b := openTab(t)
	n, ctx := nodetest.New(t), t.Context()
	const service = "a/b? 50%"
	for i := range 9 {
		var o recipes.RegisterOptions
		if i >= 7 {
			o.Check = &recipes.Check{Probe: func(context.Context) error { return errors.New(odd[0]) }}
		}
		if _, err := n.Register(ctx, recipes.Instance{Service: service, ID: fmt.Sprint("web&", i), Addr: fmt.Sprint("10.0.0.1:800", i)}, o); err != nil {
			t.Fatal(err)
		}
	}
	url, hangs := serveOperable(t, n)
	do(b, chromedp.Navigate(url))
	b.await(`document.querySelector("#services td.bad")?.textContent.includes("8008 (failing)") ?? false`)
	b.follow(`#services td.bad a`)
	b.await(`document.querySelectorAll("#instances tbody tr").length == 9 && document.querySelectorAll("#instances td.bad").length == 2`)
	b.await(fmt.Sprintf(`document.querySelector('#instances [data-head=Machine]').textContent == %q`, n.Status().Name))
	b.awaitText(`h1.bad a[href="#instances"]`, "Needs attention")
	b.look("service")
	b.resize(1040, 900, "light")

	click := func(outcome, drained string) {
		t.Helper()
		do(b, chromedp.Click(`#instances button`))
		b.await(fmt.Sprintf(`document.querySelector(".outcome")?.textContent.includes(%q) ?? false`, outcome))
		b.await(fmt.Sprintf(`document.querySelector("#instances [data-head=Drained]").textContent == %q`, drained))
		b.await(`!document.querySelector("[aria-disabled]")`)
	}
	wantOrders := func(want string) {
		t.Helper()
		if got, err := n.Service(service).Drained(ctx); err != nil || strings.Join(got, " ") != want {
			t.Errorf("the orders are %q, %v; want %q", got, err, want)
		}
	}
	eval[bool](b, `window.confirm = () => true; true`)
	click("web&0 is drained", "yes")
	wantOrders("web&0")
	b.look("drained instance")
	click("no longer drained", "no")
	wantOrders("")
	b.quiet()

	hangs.Store(true)
	eval[bool](b, `{ const timeout = AbortSignal.timeout; AbortSignal.timeout = ms => timeout.call(AbortSignal, ms / 5); } true`)
	click("the outcome is unknown", "no")
}

func TestLockPage(t *testing.T) {
	b := openTab(t)
	n := nodetest.New(t)
	for range 6 {
		go n.Mutex(odd[0], recipes.LockOptions{Owner: odd[1]}).Lock(t.Context())
	}
	url, _ := serveOperable(t, n)
	do(b, chromedp.Navigate(url))
	b.await(`document.querySelector("#locks td a")?.textContent == "and 2 more"`)
	b.follow(`#locks td a`)
	b.await(`[...document.querySelectorAll("#claims [data-head=State]")].map(c => c.textContent).join() == "holds,waits,waits,waits,waits,waits"`)
	b.look("lock")
	b.quiet()
}

// The job fails again before the page has read it.
func TestRequeuedJobFailsAgain(t *testing.T) {
	b := openTab(t)
	n, ctx := nodetest.New(t), t.Context()
	q := recipes.NewQueue[int](n, "mail")
	receipt, err := q.Enqueue(ctx, 1)
	if err != nil {
		t.Fatal(err)
	}
	go q.Consume(ctx, 1, func(context.Context, *recipes.Delivery[int]) error {
		return recipes.Reject(strings.Repeat("the printer has no paper; ", 6))
	})
	handler := n.Handler(node.HandlerOptions{Operate: true})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			q.Wait(ctx, receipt.Ref) // until it is a dead letter
		}
		handler.ServeHTTP(w, r)
	}))
	defer server.Close()
	do(b, chromedp.Navigate(server.URL+"/?queue=mail"))
	for _, width := range []int64{360, 1024, 1040, 1100, 1160} {
		b.resize(width, 900, "light")
		b.await(fmt.Sprintf(`[...document.querySelectorAll("#jobs button")].every(b => b.getBoundingClientRect().right <= %d)`, width))
		b.await(`document.querySelector('#jobs [data-head="Last error"] bdi').getBoundingClientRect().width > 150`)
	}
	do(b, chromedp.Click(`button[data-route$="/requeue"]`))
	b.await(`document.querySelector("#jobs [role=status]")?.textContent == "It was requeued, and has failed again."`)
}

func TestCancelledRun(t *testing.T) {
	b := openTab(t)
	n, ctx := nodetest.New(t), t.Context()
	running := make(chan struct{})
	go schedule.Run(ctx, n, "backup", schedule.Every(1_000_000*time.Hour), func(ctx context.Context, _ *schedule.Job) error {
		close(running)
		<-ctx.Done()
		return ctx.Err()
	})
	for end := time.Now().Add(patience); schedule.Trigger(ctx, n, "backup") != nil; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("the schedule does not exist")
		}
	}
	<-running
	url, _ := serveOperable(t, n)
	do(b, chromedp.Navigate(url+"/?queue=schedule%2Fbackup"))
	const result = `document.querySelector("#schedule [data-head=Result]").textContent`
	b.await(result + `.startsWith("running")`)
	eval[bool](b, `window.confirm = () => true; true`)
	do(b, chromedp.Click(`#jobs button`))
	b.await(`document.querySelector("#jobs [role=status]")?.textContent == "Cancelled."`)
	for end := time.Now().Add(patience); eval[string](b, result) != "cancelled"; do(b, chromedp.Navigate(url+"/?queue=schedule%2Fbackup")) {
		if time.Now().After(end) { // the job's process records it a moment after the click
			t.Fatalf("the result is %q", eval[string](b, result))
		}
	}
	b.awaitText("h1", "Healthy")
}

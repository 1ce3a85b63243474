// Package page looks at the status page with a browser, as people do.
//
//	go test ./page -pictures DIR    also keeps what it sees
package page

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/setting"
)

// odd are names that people, or their mistakes, give to things.
var odd = []string{
	`<script>document.title = "taken"</script><img src=x onerror="document.title='taken'">`,
	"תור הדוא״ל \u202eevil",
	"a " + strings.Repeat("very-long-name/", 16),
	"🚚 delivery 👩‍💻",
	"  two  spaces and\na new line",
	`"><b>' {{.}} ${x} &lt;`,
}

// TestPage is one evening of a cluster, seen through one tab that nobody loads again.
func TestPage(t *testing.T) {
	b := openTab(t)
	c := nodetest.Cluster(t, 3)
	n, ctx := c.Node(0), t.Context()
	mux := http.NewServeMux()
	looks, whole := new(atomic.Int64), http.StripPrefix("/a/b", n.Handler())
	mux.HandleFunc("/a/b/", func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/a/b/" {
			looks.Add(1)
		}
		whole.ServeHTTP(w, r)
	})
	server := httptest.NewServer(mux)
	defer server.Close()
	do(b, chromedp.Navigate(server.URL+"/a/b/"))
	b.await(`document.querySelector("h1").textContent == "Healthy" && document.querySelectorAll("#members tbody tr").length == 3`)
	b.await(`document.querySelectorAll("#machines .voter").length == 3 && document.querySelectorAll("#machines .leader").length == 1`)
	b.await(`document.querySelector("progress").value > 0 && /Quorate .*, etcd 3/.test(document.querySelector(".facts").textContent)`)
	b.look("nothing")
	b.await(`!document.querySelector("#events details").open`)
	b.quiet()

	// What happens on other machines is not among this node's events, and shows within a second or two.
	began, before := time.Now(), looks.Load()
	for looks.Load() < before+6 && time.Since(began) < patience {
		time.Sleep(50 * time.Millisecond)
	}
	if took := time.Since(began); took > 18*time.Second {
		t.Errorf("the page was taken anew 6 times in %v", took)
	}

	// Three of each kind, whose names are not what one hopes for.
	held := fill(t, ctx, n, odd)
	countLocks := `parseInt(document.querySelector('nav a[href="#locks"]')?.nextSibling.data)`
	b.await(fmt.Sprintf(`%s == %d && document.querySelector("#settings") != null`, countLocks, len(odd)))
	shown := slices.Clone(odd)
	shown[1] = strings.ReplaceAll(shown[1], "\u202e", `\u202e`) // it would make evil look like live
	names, _ := json.Marshal(shown)
	for _, kind := range []string{"elections", "locks", "queues", "services", "settings"} {
		b.await(fmt.Sprintf(`document.querySelector("#%s .old a") != null`, kind))
		do(b, chromedp.Navigate(eval[string](b, fmt.Sprintf(`document.querySelector("#%s .old a").href`, kind))))
		b.await(fmt.Sprintf(`%s.every(name => [...document.querySelectorAll("#%s th bdi")].some(e => e.textContent == name && e.childElementCount == 0))`, names, kind))
		b.look("odd " + kind)
		do(b, chromedp.Navigate(server.URL+"/a/b/"))
	}
	if title := eval[string](b, "document.title"); title != "Healthy – test" {
		t.Errorf("the title is %q", title)
	}
	b.look("odd names")
	b.quiet()

	// On a phone the tables are lists for the eye, and tables still for the ear.
	b.resize(360, 800, "light")
	if tables := b.heard("table"); !slices.Contains(tables, "Locks") {
		t.Errorf("the tables are %q", tables)
	}
	if rows := b.heard("rowheader"); !slices.Contains(rows, odd[5]) {
		t.Errorf("the rows are %q", rows)
	}

	// Who reads the page keeps the place while it changes.
	do(b, chromedp.Focus(`a[href="#members"]`))
	if err := held[0].Release(ctx); err != nil {
		t.Fatal(err)
	}
	b.await(fmt.Sprintf(`%s == %d`, countLocks, len(odd)-1))
	if !eval[bool](b, `document.activeElement.matches('a[href="#members"]')`) {
		t.Error("the focus is lost when the page changes")
	}

	// 300 locks. Their own page updates itself too.
	do(b, chromedp.Navigate(server.URL+"/a/b/?list=locks"))
	var wg sync.WaitGroup
	for i := range 300 {
		wg.Go(func() {
			if _, err := n.Mutex(fmt.Sprintf("vehicle/%03d", i)).Lock(ctx); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	b.await(fmt.Sprintf(`document.querySelectorAll("#locks tbody tr").length == %d`, 300+len(odd)-1))
	b.look("300 locks")
	b.quiet()

	// The events start collapsed, and stay as the reader wants them while the page changes.
	b.resize(360, 800, "light")
	do(b, chromedp.Navigate(server.URL+"/a/b/"))
	b.await(`!document.querySelector("#events details").open && document.querySelector("#events").offsetHeight < 100`)
	do(b, chromedp.Click(`a[href="#events"]`))
	b.await(`document.querySelector("#events details").open`)
	again := looks.Load()
	for looks.Load() < again+3 {
		time.Sleep(50 * time.Millisecond)
	}
	if !eval[bool](b, `document.querySelector("#events details").open`) {
		t.Error("the events fold while somebody reads them")
	}
	b.quiet()

	// One that dies is missed at once, in the page's first words too.
	c.Kill(2)
	b.await(`document.querySelector(".problem h2")?.textContent == "1 of 3 machines is unreachable: ` + c.Config(2).Name + `"`)
	if verdict := eval[string](b, `document.querySelector("h1").textContent`); verdict != "Needs attention" {
		t.Errorf("one has died, and the page says %q", verdict)
	}
	if code := eval[string](b, `document.querySelector(".problem .do code").textContent`); code != "peer status" {
		t.Errorf("the command to type is %q", code)
	}
	b.await(`document.querySelector("#machines .unreachable b")?.textContent == "` + c.Config(2).Name + `"`)
	b.await(`document.querySelector(".problem").textContent.includes("Also reported by") && !document.querySelector("#machines .unhealthy")`)
	eval[bool](b, `scrollTo(0, 0) == null`)
	b.look("one dead")

	// Without a majority it says so, and still who held what.
	c.Kill(1)
	b.await(`document.querySelector("h1").textContent == "No quorum"`)
	b.await(countLocks + ` > 300 && document.querySelectorAll(".problem .do").length > 0 && document.querySelectorAll("#queues tbody tr").length > 3`)
	b.look("no majority")
	b.quiet()

	// And when nobody answers, what it knew last.
	server.CloseClientConnections()
	server.Close()
	b.await(countLocks + ` > 300 && !document.getElementById("lost").hidden`)
	b.look("lost")
}

// fill has one of each kind for each name, and returns the locks.
func fill(t *testing.T, ctx context.Context, n *node.Node, names []string) (held []*recipes.Held) {
	t.Helper()
	for _, name := range names {
		h, err := n.Mutex(name).Lock(ctx)
		held = append(held, h)
		_, err1 := n.Election(name).Campaign(ctx, name)
		_, err2 := recipes.NewQueue[string](n.Recipes(), name).Enqueue(ctx, name)
		_, err3 := n.Register(ctx, recipes.Instance{Service: name, ID: name, Addr: "10.0.0.1:80"})
		_, err4 := setting.New(n, name, "").Set(ctx, name)
		for _, err := range []error{err, err1, err2, err3, err4} {
			if err != nil {
				t.Fatal(err)
			}
		}
	}
	return held
}

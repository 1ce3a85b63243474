package page

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// TestDeadLetter goes from a red count to a dead letter's error, with hostile text in every field.
func TestDeadLetter(t *testing.T) {
	b := openTab(t)
	n, ctx := nodetest.New(t), t.Context()
	name := odd[4] + odd[5]
	q := recipes.NewQueue[string](n.Recipes(), name)
	for _, text := range odd {
		if _, err := q.Enqueue(ctx, "confidential", recipes.ItemOptions{ID: text, Key: text}); err != nil {
			t.Fatal(err)
		}
		taken, err := q.Receive(ctx, 1)
		if err != nil {
			t.Fatal(err)
		}
		if err := taken[0].Settle(recipes.Reject(text)); err != nil {
			t.Fatal(err)
		}
	}
	server := httptest.NewServer(http.StripPrefix("/a/b", n.Handler()))
	defer server.Close()
	defer server.CloseClientConnections()
	hasText := func(selector, text string) string {
		want, _ := json.Marshal(strings.ReplaceAll(text, "\u202e", `\u202e`))
		return fmt.Sprintf(`[...document.querySelectorAll(%q)].some(e => e.textContent.endsWith(%s) && e.childElementCount == 0)`, selector, want)
	}
	const lastError = `#jobs td[data-head="Last error"] > bdi`

	for _, width := range []int64{360, 1440} {
		b.resize(width, 800, "light")
		do(b, chromedp.Navigate(server.URL+"/a/b/"))
		b.follow(`#queues td.bad a`)
		b.await(fmt.Sprintf(`document.querySelectorAll("#jobs tbody tr").length == %d`, len(odd)))
		for _, text := range odd {
			b.await(hasText("#jobs th a bdi", text) + " && " + hasText("#jobs th small bdi", "key "+text))
		}
		b.await(hasText(lastError, odd[0]) + ` && document.scripts.length == 0 && document.images.length == 0`)
		b.await(`document.querySelectorAll("#jobs button, #jobs code").length == 0`) // the handler is read-only
		b.await(`!document.body.textContent.includes("confidential")`)
		b.look("dead letters")
		b.resize(width, 800, "light")

		// The list abbreviates a long error; the job's own page has all of it.
		id, _ := json.Marshal(odd[2])
		eval[string](b, `document.querySelector("input[name=job]").value = `+string(id))
		b.follow(`#queue button`)
		b.await(`document.querySelectorAll("#jobs tbody tr").length == 1 && ` + hasText(lastError, odd[2]))
		b.await(`document.querySelectorAll("#jobs button").length == 0`)
		b.look("one dead letter")
		b.quiet()
	}

	// A shell reads the command as it was meant.
	command := eval[string](b, `document.querySelector("#jobs code").innerText`)
	job, err := q.Lookup(ctx, odd[2])
	if err != nil {
		t.Fatal(err)
	}
	out, err := exec.Command("bash", "-c", `peer() { printf '%s|' "$@"; }; `+command).Output()
	if want := "queue|dead|requeue|" + name + "|" + job.Ref + "|"; err != nil || string(out) != want {
		t.Errorf("%s gives %q, %v; want %q", command, out, err, want)
	}

	// Payloads are one more click away.
	b.follow(`#queue nav a`)
	b.await(fmt.Sprintf(`document.querySelectorAll("#jobs tbody tr").length == %d`, len(odd)))
	b.follow(`a[href^="v1/"]`)
	b.await(`document.body.textContent.includes("confidential")`)
}

// TestButtons requeues, drops and cancels jobs on the page of a handler with Operate.
func TestButtons(t *testing.T) {
	b := openTab(t)
	n, ctx := nodetest.New(t), t.Context()
	name := "a/b? 50%" + odd[5]
	q := recipes.NewQueue[int](n, name)
	enqueue := func(o recipes.ItemOptions) string {
		receipt, err := q.Enqueue(ctx, 0, o)
		if err != nil {
			t.Fatal(err)
		}
		return receipt.Ref
	}
	var dead [3]string
	for i := range dead {
		dead[i] = enqueue(recipes.ItemOptions{ID: odd[i]})
		taken, err := q.Receive(ctx, 1)
		if err != nil {
			t.Fatal(err)
		}
		if err := taken[0].Settle(recipes.Reject("the printer has no paper; " + odd[i])); err != nil {
			t.Fatal(err)
		}
	}
	dependent, ready := enqueue(recipes.ItemOptions{After: dead[1:2]}), enqueue(recipes.ItemOptions{Retain: time.Hour})
	var loads atomic.Int64
	var loggedOut atomic.Bool
	handler := http.StripPrefix("/a/b", n.Handler(node.HandlerOptions{Operate: true}))
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/a/b/" {
			loads.Add(1)
		}
		if loggedOut.Load() {
			http.Redirect(w, r, "/login", http.StatusSeeOther)
			return
		}
		handler.ServeHTTP(w, r)
	}))
	defer server.Close()
	defer server.CloseClientConnections()
	list := server.URL + "/a/b/?queue=" + url.QueryEscape(url.PathEscape(name))
	do(b, chromedp.Navigate(list))
	b.look("buttons")
	b.resize(768, 1024, "light")
	b.await(`[...document.querySelectorAll("#jobs button")].every(b => b.getBoundingClientRect().right <= 768)`)
	row := func(ref string) string {
		return fmt.Sprintf(`document.querySelector('#jobs th a[href*="%s"]').closest("tr")`, ref)
	}
	b.await(row(dependent) + `.textContent.includes("waits for the dead letter")`)
	click := func(ref, route, status string) {
		t.Helper()
		do(b, chromedp.Click(fmt.Sprintf(`button[data-route$="%s%s"]`, ref, route)))
		b.await(fmt.Sprintf(`(%s.querySelector("[role=status]")?.textContent ?? "").startsWith(%q)`, row(ref), status))
	}
	shows := func(ref, state string, buttons int) {
		t.Helper()
		b.await(fmt.Sprintf(`(r => r.cells[1].textContent.startsWith(%q) && r.querySelectorAll("button").length == %d)(%s)`, state, buttons, row(ref)))
	}
	expect := func(ref string, want recipes.JobState) {
		t.Helper()
		if job, err := q.Lookup(ctx, ref); err != nil || job.State != want {
			t.Errorf("the job is %s (%v), want %s", job.State, err, want)
		}
	}

	eval[bool](b, `window.asked = []; window.agree = false; window.confirm = text => { asked.push(text); return agree; }; true`)
	click(dead[0], "/requeue", "Requeued")
	expect(dead[0], recipes.JobReady)
	shows(dead[0], "ready", 1)
	click(dead[1], "?dead=true", "")
	click(ready, "/cancel", "")
	b.await(`asked.length == 2 && asked.every(text => text.includes("All jobs that depend on it"))`)
	expect(dead[1], recipes.JobDead)
	expect(ready, recipes.JobReady)

	eval[bool](b, `agree = true`)
	click(dead[1], "?dead=true", "Dropped")
	expect(dead[1], recipes.JobNotFound)
	expect(dependent, recipes.JobNotFound)
	shows(dead[1], "no longer listed", 0)
	shows(dependent, "no longer listed", 0)
	click(ready, "/cancel", "Cancelled")
	expect(ready, recipes.JobCancelled)
	shows(ready, "cancelled", 0)
	b.quiet()

	loggedOut.Store(true)
	click(dead[2], "/requeue", "Unexpected response (a redirect)")
	loggedOut.Store(false)
	if err := q.Drop(ctx, dead[2]); err != nil {
		t.Fatal(err)
	}
	click(dead[2], "/requeue", "Not done: the job has finished")
	shows(dead[2], "no longer listed", 0)
	if _, err := q.Purge(ctx); err != nil {
		t.Fatal(err)
	}
	click(dead[0], "/cancel", "Not done: the job has finished")
	b.look("buttons that were used")
	if loads.Load() != 7 {
		t.Errorf("the page was loaded %d times, want once and after each of six requests", loads.Load())
	}

	// Without JavaScript, a job has its command and no button.
	call(b, emulation.SetScriptExecutionDisabled, emulation.SetScriptExecutionDisabledParams{Value: true})
	do(b, chromedp.Navigate(list+"&job="+enqueue(recipes.ItemOptions{})))
	b.await(`document.querySelector("#jobs code").innerText.includes("queue cancel") && !document.querySelector("#jobs button").checkVisibility()`)
}

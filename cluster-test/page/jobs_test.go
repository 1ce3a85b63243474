package page

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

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
	const lastError = `#jobs td:last-child > bdi`

	for _, width := range []int64{360, 1440} {
		b.resize(width, 800, "light")
		do(b, chromedp.Navigate(server.URL+"/a/b/"))
		do(b, chromedp.Click(`#queues td.bad a`))
		b.await(fmt.Sprintf(`document.querySelectorAll("#jobs tbody tr").length == %d`, len(odd)))
		for _, text := range odd {
			b.await(hasText("#jobs th a bdi", text) + " && " + hasText("#jobs th small bdi", "key "+text))
		}
		b.await(hasText(lastError, odd[0]) + ` && document.scripts.length == 0 && document.images.length == 0`)
		b.await(`!document.body.textContent.includes("confidential")`)
		b.look("dead letters")
		b.resize(width, 800, "light")

		// The list abbreviates a long error; the job's own page has all of it.
		id, _ := json.Marshal(odd[2])
		eval[string](b, `document.querySelector("input[name=job]").value = `+string(id))
		do(b, chromedp.Click(`#queue button`))
		b.await(`document.querySelectorAll("#jobs tbody tr").length == 1 && ` + hasText(lastError, odd[2]))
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
	do(b, chromedp.Click(`#queue nav a`))
	b.await(fmt.Sprintf(`document.querySelectorAll("#jobs tbody tr").length == %d`, len(odd)))
	do(b, chromedp.Click(`a[href^="v1/"]`))
	b.await(`document.body?.textContent.includes("confidential") == true`)
}

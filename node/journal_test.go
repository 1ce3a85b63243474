package node_test

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
)

// changesIn returns a journal's audited changes, one per line.
func changesIn(j node.Journal) (text string) {
	for _, e := range j.Events {
		if e.By != "" {
			text += fmt.Sprintf("%s|%s|%s\n", e.Type, e.Name, e.Text)
		}
	}
	return text
}

func TestJournal(t *testing.T) {
	t.Parallel()
	var output logBuffer
	ctx := testContext(t, time.Minute)
	cfg := node.Config{Name: "box1", DataDir: testenv.ShortDir(t), Logger: slog.New(slog.NewTextHandler(&output, nil))}
	if _, err := node.ReadJournal(cfg.DataDir, time.Time{}); !errors.Is(err, node.ErrDataDir) {
		t.Errorf("before the first start: %v", err)
	}
	n := start(t, cfg)
	put(t, ctx, n)
	eventually(t, "the log says that the node is ready", n, func() bool {
		return strings.Contains(output.String(), `msg="the node is ready" name=box1 leader=box1`)
	})
	mounted := n.Handler(node.HandlerOptions{Write: true, Hosts: []string{"example.com"}})
	send := func(method, path string) *httptest.ResponseRecorder {
		w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, method, path, strings.NewReader(`"value"`))
		r.Header.Set("Content-Type", "application/json")
		mounted.ServeHTTP(w, r)
		return w
	}
	send(http.MethodPut, "/v1/settings/limits")
	send(http.MethodPost, "/v1/queues/jobs/items") // not an audited change
	send(http.MethodDelete, "/v1/settings/never")
	for _, path := range []string{"/v1/journal", "/v1/report"} {
		if code := send(http.MethodGet, path).Code; code != http.StatusNotFound {
			t.Errorf("a mounted handler answers %s with %d", path, code)
		}
	}
	n.Remove(ctx, "box2")
	n.TakeOver(ctx) // a preview
	remote := node.Remote{Socket: n.Socket()}
	if remote.RecordChange(ctx, "setting set", "limits") != nil || remote.RecordChange(ctx, `setting set {"a": 1}`, "limits") == nil {
		t.Error("RecordChange takes a value, or no command")
	}
	if err := remote.Snapshot(ctx, io.Discard); err != nil {
		t.Error(err)
	}
	eventually(t, "the export is logged", n, func() bool { return strings.Contains(output.String(), `what="snapshot save FILE"`) })
	n.Close()
	eventually(t, "the journal has the stop", n, func() bool {
		j, _ := node.ReadJournal(cfg.DataDir, time.Time{})
		return len(j.Events) > 0 && j.Events[len(j.Events)-1].Type == "stopped"
	})
	if _, err := node.Reset(cfg); err != nil {
		t.Fatal(err)
	}

	again := time.Now()
	n = start(t, cfg)
	j, err := remote.Journal(ctx, node.JournalOptions{All: true})
	const want = "changed||PUT /v1/settings/limits\nchange_failed|box2|member remove: refused, " +
		"or not finished (node-alone)\nchanged|limits|setting set\nchanged||snapshot save FILE\nchanged||reset\n"
	if got := changesIn(j); err != nil || got != want {
		t.Fatalf("%v; the changes are\n%s", err, got)
	}
	by := slices.DeleteFunc(slices.Clone(j.Events), func(e node.Event) bool { return e.By == "" })
	if logged := strings.Count(output.String(), "msg=audit "); logged != len(by) || !strings.Contains(output.String(), "by=192.0.2.1:1234") {
		t.Errorf("the log has %d of %d changes:\n%s", logged, len(by), output.String())
	}
	if by[0].By != "192.0.2.1:1234" || !strings.Contains(by[1].By, fmt.Sprint("(process ", os.Getpid())) ||
		slices.ContainsFunc(j.Events, func(e node.Event) bool { return e.Type == "crashed" }) {
		t.Errorf("the journal is %+v", j)
	}
	if j, err := remote.Journal(ctx, node.JournalOptions{Since: again}); err != nil || len(j.Events) == 0 || changesIn(j) != "" {
		t.Errorf("since the start: %+v, %v", j, err)
	}
	mounted = n.Handler(node.HandlerOptions{Hosts: []string{"example.com"}})
	if page := send(http.MethodGet, "/").Body.String(); !strings.Contains(page, "by 192.0.2.1:1234") {
		t.Errorf("the page lacks the earlier start:\n%s", page)
	}
}

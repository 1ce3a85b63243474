package node_test

import (
	"archive/zip"
	"bytes"
	"context"
	"io"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// A handler hangs in a socket client of one node. Another node shows that to operators, but stays healthy itself.
func TestProblemsOfOthers(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := nodetest.Cluster(t, 3)
	here := c.Node(0)
	there := c.Node(1)
	name := c.Config(1).Name
	ctx, cancel := context.WithCancel(testContext(t, time.Minute))
	client, err := node.Dial(ctx, there.Socket(), recipes.Options{TTL: recipes.MinTTL, Owner: "worker:7"})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close(context.Background())
	// An item that times out before its handler starts is redelivered.
	jobs := recipes.NewQueue[int](client, "jobs", recipes.QueueOptions{TimeLimit: 100 * time.Millisecond})
	if _, err := jobs.Enqueue(ctx, 1); err != nil {
		t.Fatal(err)
	}
	free := make(chan struct{})
	var consuming sync.WaitGroup
	consuming.Go(func() {
		jobs.Consume(ctx, 1, func(context.Context, *recipes.Delivery[int]) error { <-free; return nil })
	})
	end := sync.OnceFunc(func() { close(free); cancel(); consuming.Wait() })
	defer end()

	var s node.Status
	status := func() node.Status {
		s, _ = node.Remote{Socket: here.Socket()}.Status(t.Context())
		return s
	}
	eventually(t, "it shows the other's problem, and has none", here, func() bool { return len(status().Hung) == 1 && s.Health().Well })
	if h := s.Health(); h.Text != "needs attention" || !slices.Contains(h.Elsewhere, name) {
		t.Errorf("%+v", h)
	}
	if h := s.Hung[0]; h.Kind != "queue" || h.Name != "jobs" || h.Machine != name || h.Owner != "worker:7" || time.Since(h.Since) < recipes.MinTTL {
		t.Errorf("%+v", h)
	}
	get := func(n *node.Node, path string) string {
		w := httptest.NewRecorder()
		n.Handler(node.HandlerOptions{Hosts: []string{"example.com"}}).ServeHTTP(w, httptest.NewRequest("GET", path, nil))
		return w.Body.String()
	}
	if page := get(here, "/"); !strings.Contains(page, `class="bad">Needs attention`) ||
		!strings.Contains(page, "On <bdi>"+name+"</bdi>: a callback of the queue") {
		t.Errorf("the page:\n%s", page)
	}
	for _, series := range []string{`quorate_callback_hung_seconds{kind="queue",name="jobs"}`, `quorate_problem{code="callback-hung"}`} {
		if !strings.Contains(get(there, "/metrics"), series) || strings.Contains(get(here, "/metrics"), series) {
			t.Errorf("%s is not on that machine alone", series)
		}
	}

	var file bytes.Buffer
	if err := here.Report(t.Context(), &file); err != nil {
		t.Fatal(err)
	}
	archive, err := zip.NewReader(bytes.NewReader(file.Bytes()), int64(file.Len()))
	if err != nil {
		t.Fatal(err)
	}
	var all bytes.Buffer
	for _, f := range archive.File {
		if r, err := f.Open(); err == nil && strings.HasSuffix(f.Name, "status.json") {
			io.Copy(&all, r)
		}
	}
	if text := all.String(); !strings.Contains(text, "hangs: it is still running") || strings.Contains(text, "restart the process") {
		t.Errorf("the report must have the problem, and no text that its lists leave out:\n%s", text)
	}

	end()
	eventually(t, "all nodes are healthy again", here, func() bool {
		return status().Health().Text == "in order" && len(s.Hung) == 0 && len(s.Others) == 2 && s.Others[0].Known && s.Others[1].Known
	})
}

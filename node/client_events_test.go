package node_test

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/quorate/quorate/internal/web"
	"github.com/quorate/quorate/node"
)

// A socket client's lock events have reached the node by the time the client is closed.
func TestEventsOfTheSocket(t *testing.T) {
	t.Parallel()
	n := start(t, node.Config{})
	ctx := testContext(t, 20*time.Second)
	c, err := node.Dial(ctx, n.Socket())
	if err != nil {
		t.Fatal(err)
	}
	h, err := c.Mutex("migrate").Lock(ctx)
	if err != nil {
		t.Fatal(err)
	}
	if err := h.Release(ctx); err != nil {
		t.Fatal(err)
	}
	if err := c.Close(ctx); err != nil {
		t.Fatal(err)
	}
	var got []string
	for e := range n.Events(ctx, node.EventOptions{Backlog: true}) {
		if e.Name != "migrate" {
			continue
		}
		got = append(got, e.Type)
		if e.Fence != h.Fence() || !strings.Contains(e.Text, "through the socket") || e.ID == "" || e.Time.IsZero() {
			t.Errorf("the event is %+v", e)
		}
	}
	if strings.Join(got, " ") != "lock_acquired lock_released" {
		t.Errorf("the node reported %v", got)
	}

	// Clients cannot forge other event types.
	long := strings.Repeat("é", 100<<10)
	for body, code := range map[string]int{`{"events": [{"type": "leader_changed"}]}`: 400, `{`: 400, `{"events": []}`: 200,
		`{"events": [` + strings.Repeat(`{"type": "lock_lost"}, `, 256) + `{"type": "lock_lost"}]}`:                    400,
		`{"owner": "` + long + `", "events": [{"type": "lock_lost", "name": "` + long + `", "text": "` + long + `"}]}`: 200} {
		r, _ := http.NewRequestWithContext(ctx, http.MethodPost, "http://node/v1/events", strings.NewReader(body))
		resp, err := web.UnixTransport(n.Socket()).RoundTrip(r)
		if err != nil {
			t.Fatal(err)
		}
		text, _ := io.ReadAll(resp.Body)
		resp.Body.Close()
		if resp.StatusCode != code || (code != 200 && !strings.Contains(string(text), `"do": "`)) {
			t.Errorf("%.80s: %d %s, want %d", body, resp.StatusCode, text, code)
		}
	}
	// The node retains thousands of events, so their size must be limited.
	for e := range n.Events(ctx, node.EventOptions{Backlog: true}) {
		if len(e.Name)+len(e.Text) > 2<<10 || !utf8.ValidString(e.Name+e.Text) {
			t.Errorf("an event with %d bytes is kept: %.80s", len(e.Name)+len(e.Text), e.Text)
		}
	}
}

package node_test

import (
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes/setting"
)

// A socket client's problem needs attention but leaves the node healthy. Its advice uses the product's command.
func TestPageOfAProduct(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	n, err := node.Start(ctx, node.Config{Command: "acme cluster"})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	if _, err := setting.New(n, "peer", 0).Set(ctx, 20261231); err != nil {
		t.Fatal(err)
	}
	program, err := node.Dial(ctx, n.Socket())
	if err != nil {
		t.Fatal(err)
	}
	defer program.Close(ctx)
	password := setting.New(program, "peer", "")
	var s node.Status
	for end := time.Now().Add(time.Minute); len(s.Problems) != 1 || !s.Health().Well; time.Sleep(20 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("%+v, with the problems %v", s.Health(), s.Problems)
		}
		password.Load()
		s = n.Status()
	}
	const command = "acme cluster setting history peer"
	if !strings.HasSuffix(s.Problems[0].Do, command) {
		t.Errorf("the status advises %q", s.Problems[0].Do)
	}
	page := httptest.NewRecorder()
	n.Handler(node.HandlerOptions{Hosts: []string{"example.com"}}).ServeHTTP(page, httptest.NewRequest("GET", "/", nil))
	for _, want := range []string{`class="bad">Needs attention`, "<code>" + command + "</code>", "<code>acme cluster status</code>"} {
		if !strings.Contains(page.Body.String(), want) {
			t.Errorf("the page lacks %q:\n%s", want, page.Body)
		}
	}
}

package node_test

import (
	"context"
	"errors"
	"html"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// A key that keeps failing is on the page beside its service, and holds up neither a probe nor an update.
func TestFailingKeyIsAdvisory(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	n := start(t, node.Config{Name: "box"})
	ctx, cancel := context.WithCancel(testContext(t, 2*time.Minute))
	me, err := n.Recipes().Register(ctx, recipes.Instance{Service: `the "cameras"`, Addr: recipes.NoAddr})
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan error)
	go func() {
		ended <- me.RunAssigned(ctx, slices.Values([]string{"door"}), func(context.Context, string, *recipes.Held) error { return errors.New("no route") })
	}()
	defer func() { cancel(); <-ended }()
	for !slices.ContainsFunc(n.Status().Problems, func(p node.Problem) bool { return p.Code == "key-failing" && p.Subject != "" }) {
		if !wait.Sleep(ctx, 50*time.Millisecond) {
			t.Fatalf("the problems are %v", n.Status().Problems)
		}
	}
	w := httptest.NewRecorder()
	n.Handler(node.HandlerOptions{Hosts: []string{"example.com"}}).ServeHTTP(w, httptest.NewRequest("GET", "/", nil))
	if _, services, _ := strings.Cut(html.UnescapeString(w.Body.String()), `<section id="services"`); !strings.Contains(services, `key "door" fails with: no route`) {
		t.Errorf("the page is %s", w.Body)
	}
	if !n.Status().Health().Well {
		t.Errorf("the node is %+v", n.Status().Health())
	}
	if err := n.LockMaintenance(ctx, node.LockMaintenanceOptions{AcceptOutage: true}); err != nil {
		t.Fatal(err)
	}
	if released, err := n.UnlockMaintenance(ctx); err != nil || !released {
		t.Errorf("unlock: %t, %v", released, err)
	}
}

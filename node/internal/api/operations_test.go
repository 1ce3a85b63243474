package api_test

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/node/internal/api"
	"github.com/quorate/quorate/node/nodetest"
)

func TestOperations(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		mux, ctx := http.NewServeMux(), t.Context()
		a := api.API{Name: "box1", Client: v.Recipes}
		a.Route(mux)
		a.RouteWrites(mux)
		a.RouteOperations(mux)
		first, second := v.Process("first").Recipes(), v.Process("second").Recipes()
		lock, err1 := first.Mutex("a/b").Lock(ctx)
		units, err2 := first.Semaphore("gpu", 2).Acquire(ctx, 1)
		leader, err3 := first.Election("vip").Campaign(ctx, "1")
		if err := errors.Join(err1, err2, err3); err != nil {
			t.Fatal(err)
		}
		elected := make(chan error, 1)
		go func() {
			_, err := second.Election("vip").Campaign(ctx, "2")
			elected <- err
		}()
		time.Sleep(time.Second)
		for _, c := range []struct {
			request, body string
			want          int
			has           string
		}{
			{"POST /v1/locks/a%2Fb/break", "", 400, "?fence= is missing"},
			{"POST /v1/locks/a%2Fb/break?fence=", "", 400, "fence"},
			{fmt.Sprint("POST /v1/locks/a%2Fb/break?fence=", units.Fence()), "", 409, `"no-holder"`},
			{"GET /v1/locks/a%2Fb", "", 200, fmt.Sprint(`"fence": `, lock.Fence())},
			{fmt.Sprint("POST /v1/locks/a%2Fb/break?fence=", lock.Fence()), "", 204, ""},
			{fmt.Sprint("POST /v1/semaphores/gpu/break?fence=", units.Fence()), "", 204, ""},
			{"POST /v1/services/web/drain?instance=nobody", "", 409, "nobody"},
			{"POST /v1/services/web/undrain?id=a", "", 400, "takes instance"},
			{"POST /v1/elections/vip/transfer?to=", "", 400, "?to= is empty"},
			{"POST /v1/elections/vip/transfer", `{"to": "second"}`, 400, "body"},
			{"POST /v1/elections/vip/transfer?to=third", "", 409, "third"},
			{"POST /v1/elections/vip/transfer?to=second", "", 204, ""},
			{"GET /v1/settings/limits/versions", "", 200, "[]"},
			{"PUT /v1/settings/limits", `"old"`, 200, ""},
			{"PUT /v1/settings/limits", `"new"`, 200, ""},
			{"GET /v1/settings/limits/versions", "", 200, `"value": "old"`},
		} {
			method, path, _ := strings.Cut(c.request, " ")
			if w := send(api.Normalize(mux), method, path, c.body); w.Code != c.want || !strings.Contains(w.Body.String(), c.has) {
				t.Errorf("%s: %d %s, want %d with %s", c.request, w.Code, w.Body, c.want, c.has)
			}
		}
		if err := <-elected; err != nil || lock.Valid() || units.Valid() || leader.Valid() {
			t.Errorf("the lock, the semaphore and the leadership are valid: %t, %t, %t; %v", lock.Valid(), units.Valid(), leader.Valid(), err)
		}
	})
}

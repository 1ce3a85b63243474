package schedule_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/schedule"
)

// Removing an unused schedule deletes all its keys and no others.
func TestRemove(t *testing.T) {
	testenv.Long(t)
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		s := &site{t: t, v: v}
		s.start("a", schedule.Every(time.Hour), time.Now)
		time.Sleep(3 * time.Hour)
		if err := schedule.Remove(t.Context(), v, "report"); !errors.Is(err, schedule.ErrRunning) || !strings.Contains(err.Error(), "by 1 processes: a") {
			t.Errorf("while it runs: %v", err)
		}
		s.stop("a")
		time.Sleep(time.Minute)
		for _, name := range []string{"report", "report/2"} {
			if name != "report" { // shares its prefix
				go schedule.Run(t.Context(), v, name, schedule.Every(time.Hour), func(context.Context, *schedule.Job) error { return nil })
				time.Sleep(time.Minute)
			}
			if err := schedule.Trigger(t.Context(), v, name); err != nil {
				t.Fatal(err)
			}
		}
		q := recipes.NewQueue[any](v.Recipes(), "schedule/report", recipes.QueueOptions{Strict: true})
		if err := q.Pause(t.Context()); err != nil {
			t.Fatal(err)
		}
		for _, want := range []error{nil, schedule.ErrNotFound} {
			if err := schedule.Remove(t.Context(), v, "report"); !errors.Is(err, want) {
				t.Errorf("Remove: %v, want %v", err, want)
			}
		}
		got, err := v.Recipes().Etcd().Get(t.Context(), "/quorate/v1/", clientv3.WithPrefix(), clientv3.WithKeysOnly())
		if err != nil {
			t.Fatal(err)
		}
		for _, kv := range got.Kvs {
			if key := string(kv.Key); strings.Contains(key, "report/") {
				t.Errorf("left: %s", kv.Key)
			}
		}
		if all, err := schedule.List(t.Context(), v); err != nil || len(all) != 1 || all[0].Name != "report/2" {
			t.Errorf("listed: %+v, %v", all, err)
		}
	})
}

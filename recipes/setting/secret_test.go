package setting_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/settingform"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/setting"
)

type password string

var errWeak = errors.New("too weak")

func (p password) Validate() error {
	if strings.HasPrefix(string(p), "hunter") {
		return fmt.Errorf("%q is %w", p, errWeak)
	}
	return nil
}

// No error, event or report quotes a secret value, and reads still return it.
func TestSecret(t *testing.T) {
	runVirtual(t, func(t *testing.T, v *nodetest.VirtualNode, ctx context.Context) {
		var mu sync.Mutex
		var output []string
		record := func(what any) {
			mu.Lock()
			defer mu.Unlock()
			output = append(output, fmt.Sprintf("%+v", what))
		}
		p := v.Process("p", recipes.Options{Notify: func(e recipes.Event) { record(e) }})
		s, raw := setting.New(p, "db/password", password("")), setting.New[json.RawMessage](v, "db/password", nil)
		refused := func(err error) {
			t.Helper()
			record(err)
			if !errors.Is(err, setting.ErrRefused) || !errors.Is(err, errWeak) {
				t.Errorf("the cause is lost: %v", err)
			}
		}
		_, err := s.Set(ctx, "hunter1", setting.SetOptions{Secret: true})
		refused(err)
		must(s.Set(ctx, "good-hunter", setting.SetOptions{As: 1}))
		must(s.Set(ctx, "good-hunter", setting.SetOptions{As: 1, Secret: true})) // no version, but the mark
		_, err = s.Set(ctx, "hunter2")
		refused(err)

		me := must(p.Recipes().Register(ctx, recipes.Instance{Service: "agents", Addr: recipes.NoAddr}))
		applying, stop := context.WithTimeout(ctx, time.Second/2)
		defer stop()
		s.Apply(applying, me, func(_ context.Context, v setting.Version[password]) error {
			return fmt.Errorf("no login with %s", v.Value)
		})
		record(must(p.Recipes().Service("agents").Info(ctx)))

		must(raw.Set(ctx, json.RawMessage(`"hunter3"`))) // as a writer that knows no marks
		v.Elapse(time.Second)
		_, err = s.Now()
		refused(err)
		for _, err := range setting.WatchAll(ctx, p, "db/", password("")) {
			refused(err)
			break
		}
		v.Elapse(time.Second)
		info := must(setting.Get(ctx, v, "db/password"))
		record(info.RefusedBy)
		if !info.Secret || string(info.Value) != `"hunter3"` || len(info.RefusedBy) != 1 {
			t.Errorf("Get returns %+v", info)
		}
		if all := must(v.Recipes().Services(ctx)); len(all) != 1 || all[0].Name != "agents" {
			t.Errorf("a refusal shows among the services: %+v", all)
		}
		mu.Lock()
		if text := strings.Join(output, "\n"); strings.Contains(text, "hunter") ||
			!strings.Contains(text, "setting_failed") || !strings.Contains(text, "setting_refused") {
			t.Errorf("output:\n%s", text)
		}
		mu.Unlock()

		if err := s.MarkSecret(ctx, false); err != nil {
			t.Fatal(err)
		}
		if _, err := s.Set(ctx, "hunter4"); !strings.Contains(err.Error(), "hunter4") {
			t.Errorf("without the mark: %v", err)
		}
	})
}

// An operator who finds a value in an error marks the setting. The reports that were published before then change too.
func TestSecretMarkRedactsEarlierReports(t *testing.T) {
	runVirtual(t, func(t *testing.T, v *nodetest.VirtualNode, ctx context.Context) {
		must(setting.New[json.RawMessage](v, "db/password", nil).Set(ctx, json.RawMessage(`"hunter2"`)))
		idle, agent := setting.New(v.Process("idle"), "db/password", password("")), v.Process("agent")
		idle.Load() // and not again until the reports are checked
		me := must(agent.Recipes().Register(ctx, recipes.Instance{Service: "agents", Addr: recipes.NoAddr}))
		applying, stop := context.WithCancel(ctx)
		var running sync.WaitGroup
		defer running.Wait()
		defer stop()
		running.Go(func() {
			_ = setting.New(agent, "db/password", password("")).Apply(applying, me, func(context.Context, setting.Version[password]) error {
				t.Error("an invalid version is applied")
				return nil
			})
		})
		check := func(want int) {
			t.Helper()
			v.Elapse(time.Second)
			refusals := must(setting.Get(ctx, v, "db/password")).RefusedBy
			agents := must(v.Recipes().Service("agents").Info(ctx)).All
			_, err := idle.Now()
			if len(refusals) != 2 || !agents[0].Applied["db/password"].Refused || !errors.Is(err, errWeak) {
				t.Fatalf("a refusal is lost: %+v, %+v, %v", refusals, agents, err)
			}
			if text := fmt.Sprint(refusals, agents[0].Applied, err); strings.Count(text, "hunter2") != want {
				t.Errorf("want the value %d times in: %s", want, text)
			}
		}
		check(4)
		if err := setting.New(v, "db/password", "").MarkSecret(ctx, true); err != nil {
			t.Fatal(err)
		}
		check(0)
	})
}

// A reader that does not read the next version keeps its report on the earlier one.
func TestSecretVersionRedactsEarlierReport(t *testing.T) {
	runVirtual(t, func(t *testing.T, v *nodetest.VirtualNode, ctx context.Context) {
		raw := setting.New[json.RawMessage](v, "db/password", nil)
		must(raw.Set(ctx, json.RawMessage(`"hunter2"`)))
		setting.New(v.Process("idle"), "db/password", password("")).Load()
		v.Elapse(time.Second)
		must(raw.Set(ctx, json.RawMessage(`"hunter2"`), setting.SetOptions{Secret: true}))
		v.Elapse(time.Second)
		all := must(v.Recipes().Service(settingform.RejectersService).Info(ctx)).All
		if len(all) != 1 || all[0].Applied["db/password"].Error != settingform.Redacted {
			t.Errorf("the reports: %+v", all)
		}
	})
}

// A list is read in pages, which may end between a value and its mark.
func TestSecretInLists(t *testing.T) {
	runVirtual(t, func(t *testing.T, v *nodetest.VirtualNode, ctx context.Context) {
		for i := range 30 {
			must(setting.New(v, fmt.Sprintf("s%02d", i), 0).Set(ctx, i, setting.SetOptions{Secret: i > 0}))
		}
		lists := [][]setting.Info{must(setting.List(ctx, v, ""))}
		for all, err := range setting.FollowAll(ctx, v) {
			lists = append(lists, must(all, err))
			break
		}
		for _, all := range lists {
			for i := range 30 {
				if len(all) != 30 || all[i].Secret != (i > 0) {
					t.Fatalf("of %d settings, number %d is wrong: %+v", len(all), i, all)
				}
			}
		}
	})
}

func TestNoteSettingRedactsSecret(t *testing.T) {
	runVirtual(t, func(t *testing.T, v *nodetest.VirtualNode, ctx context.Context) {
		for name, secret := range map[string]bool{"a/secret": true, "a/plain": false} {
			for _, report := range []recipes.Applied{{Error: "hunter2"}, {Error: "hunter2", Refused: true}, {Unknown: "hunter2"}} {
				var events []recipes.Event
				p := v.Process(fmt.Sprint(name, report), recipes.Options{Owner: "p", Notify: func(e recipes.Event) { events = append(events, e) }})
				report.Version = must(setting.New(v, name, "").Set(ctx, "hunter2", setting.SetOptions{Secret: secret}))
				p.Recipes().NoteSetting(name, report)
				v.Elapse(time.Second)
				published := must(v.Recipes().Service(settingform.RejectersService).Info(ctx)).All
				if got := fmt.Sprint(events, published); len(events) != 1 || strings.Contains(got, "hunter2") == secret {
					t.Errorf("%s: %+v gives %s", name, report, got)
				}
				p.Recipes().NoteSetting(name, recipes.Applied{})
				v.Elapse(time.Second)
			}
		}
	})
}

package command_test

import (
	"context"
	"errors"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/cmd/peer/command"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
	settings "github.com/quorate/quorate/recipes/setting"
)

type frameRate struct{ FPS int }

func (r frameRate) Validate() error {
	if r.FPS > 60 {
		return errors.New("too\x1b fast\nfor a camera")
	}
	return nil
}

func TestSettingWait(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	n := nodetest.New(t)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	register := func(id string) *recipes.Registration {
		me, err := n.Recipes().Register(ctx, recipes.Instance{Service: "cameras", ID: id, Addr: recipes.NoAddr})
		if err != nil {
			t.Fatal(err)
		}
		return me
	}
	me := register("box1")
	running.Go(func() {
		settings.New(n, "rate", frameRate{}).Apply(ctx, me, func(context.Context, settings.Version[frameRate]) error { return nil })
	})
	run := func(args string) (code int, stdout, stderr string) {
		app, out, errs := acme()
		code = command.Run(ctx, app, append(strings.Fields("acme cluster setting "+args), "--socket", n.Socket()))
		return code, out.String(), errs.String()
	}
	check := func(args string, wantCode int, wantOut, wantErr string) {
		t.Helper()
		code, stdout, stderr := run(args)
		if code != wantCode || !regexp.MustCompile(wantOut).MatchString(stdout) || !regexp.MustCompile("(?s)"+wantErr).MatchString(stderr) ||
			strings.Contains(stdout+stderr, "\x1b") {
			t.Errorf("%s exits with %d:\n%s%s", args, code, stdout, stderr)
		}
	}
	check(`set rate {"FSP":5} --wait cameras`, 1, `box1 +applied +1 +unknown fields: "FSP"`, `version 1 .* is stored.*box1 ignores "FSP".*setting delete rate`)
	check(`set rate {"FPS":5} --wait cameras`, 0, `^2\nINSTANCE.*\nbox1 +applied +2 +-\n$`, `^$`)
	check(`get rate`, 0, `"FPS": 5`, `^$`)
	check(`set rate {"FPS":99} --wait cameras`, 1, `box1 +refused +3 .*fast`, `it is refused.*fast; for a camera.*acme cluster .*setting rollback rate 2\n`)
	for ctx.Err() == nil { // get reads another report, which may come later
		if _, _, stderr := run("get rate"); stderr != "" {
			break
		}
		time.Sleep(20 * time.Millisecond)
	}
	check(`get rate`, 0, `"FPS": 99`, `warning: version 3 is refused`)
	check(`rollback rate 3 --wait cameras`, 1, `box1 +refused +4`, `rollback rate VERSION .*version 3 was not fully applied`)
	check(`rollback rate 2 --wait cameras`, 0, `box1 +applied +5`, `^$`)
	check(`set rate {"FPS":99} --wait cameras --secret`, 1, `box1 +refused +6 +the reason is not shown`, `the reason is not shown`)
	check(`set rate 1 --wait `+strings.Repeat("x", 300), 2, `^$`, `name`)
	register("box2")
	check(`set rate {"FPS":6} --wait cameras --timeout 3s`, 3, `^7\n(?s).*box2 +lagging +-`, `after 3s.*not applied by .*box2`)
}

// A reader that the value kills is named, and the command succeeds only if another takes its place.
func TestSettingWaitCountsReaders(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	n := nodetest.New(t)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	var start func(id string, diesAt int, successor string)
	start = func(id string, diesAt int, successor string) {
		me, err := n.Recipes().Register(ctx, recipes.Instance{Service: "cameras", ID: id, Addr: recipes.NoAddr})
		if err != nil {
			t.Error(err)
			return
		}
		ctx, die := context.WithCancel(ctx)
		running.Go(func() {
			settings.New(n, "rate", 0).Apply(ctx, me, func(_ context.Context, v settings.Version[int]) error {
				if v.Value == diesAt {
					die()
				}
				return ctx.Err()
			})
			me.Close(t.Context())
			if successor != "" {
				time.Sleep(300 * time.Millisecond)
				start(successor, 1, "")
			}
		})
	}
	start("box1", -1, "")
	start("box1", 1, "") // the former registration of a reader that has restarted
	start("box2", 2, "box4")
	start("box3", 3, "")
	for _, c := range []struct {
		args     string
		code     int
		out, err string
	}{
		{"set rate 1", 0, `box1 +applied.*\nbox2 +applied.*\nbox3 +applied.*\n$`, `^$`},
		{"set rate 2", 0, `box4 +applied +2 +-\nbox2 +gone +- +-\n$`, `^$`},
		{"set rate 3 --timeout 3s", 3, `box3 +gone`, `(?s)after 3s.*gone, .*: box3\n.*only if this version .*setting rollback rate 2`},
		{"rollback rate 1 --timeout 3s", 3, `box4 +gone`, `another version from .*setting history rate\n$`},
	} {
		app, out, errs := acme()
		code := command.Run(ctx, app, append(strings.Fields("acme cluster setting "+c.args), "--wait", "cameras", "--socket", n.Socket()))
		if code != c.code || !regexp.MustCompile(c.out).MatchString(out.String()) || !regexp.MustCompile(c.err).MatchString(errs.String()) {
			t.Errorf("%s exits with %d:\n%s%s", c.args, code, out, errs)
		}
	}
}

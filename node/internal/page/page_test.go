package page_test

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/wiring"
	"github.com/quorate/quorate/node/internal/kinds"
	"github.com/quorate/quorate/node/internal/mask"
	"github.com/quorate/quorate/node/internal/page"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/schedule"
	"github.com/quorate/quorate/recipes/setting"
)

func get(n page.Node, etcd *clientv3.Client) (http.Header, string) { return getQuery(n, etcd, "") }

func getQuery(n page.Node, etcd *clientv3.Client, query string) (http.Header, string) {
	w := httptest.NewRecorder()
	page.Handler(func(context.Context) page.Node { return n }, func() *clientv3.Client { return etcd },
		kinds.All(), mask.Mask{}).ServeHTTP(w, httptest.NewRequest("GET", "/"+query, nil))
	return w.Header(), w.Body.String()
}

// The content security policy allows only the page's own script and style, so even injected markup could not load or
// run anything.
func TestPolicy(t *testing.T) {
	t.Parallel()
	h, body := get(page.Node{}, nil)
	checkPolicy(t, h, body)
}

func checkPolicy(t *testing.T, h http.Header, body string) {
	t.Helper()
	between := func(tag string) string {
		m := regexp.MustCompile(`(?s)<` + tag + `>(.*)</` + tag + `>`).FindStringSubmatch(body)
		if m == nil {
			t.Fatalf("no %s in %s", tag, body)
		}
		sum := sha256.Sum256([]byte(m[1]))
		return "sha256-" + base64.StdEncoding.EncodeToString(sum[:])
	}
	want := []string{"default-src 'none'", "connect-src 'self'", "script-src '" + between("script") + "'", "style-src '" + between("style") + "'",
		"base-uri 'none'", "form-action 'self'", "frame-ancestors 'self'"}
	if got := strings.Split(h.Get("Content-Security-Policy"), "; "); !slices.Equal(got, want) {
		t.Errorf("the policy is %q, want %q", got, want)
	}
	for _, own := range []string{"src=", "url(", "@import", "style=", "onclick", "http://", "https://"} {
		if strings.Contains(body, own) {
			t.Errorf("the page has %s, which the policy forbids, or which another machine would have to answer", own)
		}
	}
}

// All user-supplied text is escaped.
func TestTextStaysText(t *testing.T) {
	t.Parallel()
	const odd = `</script><b title="x">'&`
	s := page.Section{ID: "locks", Title: "Locks", Heads: []string{"Name", "Holder"}, Rows: [][]page.Cell{{page.Text(odd, odd), page.Text(odd, odd)}}}
	p := problem.Problem{Code: odd, What: odd, Why: odd, Do: odd}
	_, body := get(page.Node{Name: odd, Cluster: odd, Verdict: "Healthy", Problems: []problem.Problem{p}, Members: s, Events: s,
		AlsoOn: map[problem.Problem]string{p: odd}, Elsewhere: []page.Elsewhere{{Problem: p, Where: odd}},
		Machines: []page.Machine{{Name: odd, State: odd, Notes: []string{odd}}}, Versions: []string{odd}}, nil)
	if n := strings.Count(body, "&lt;b title=&#34;x&#34;&gt;&#39;&amp;"); n != 24 {
		t.Errorf("it is there %d times", n)
	}
	w := httptest.NewRecorder()
	page.Refuse(w, http.StatusBadGateway, p)
	body += w.Body.String()
	if strings.Contains(body, "<b title") {
		t.Error("it is markup")
	}
}

// A name with a bidi override could impersonate another: this one would render as "live".
func TestBidiControlsAreEscaped(t *testing.T) {
	t.Parallel()
	s := page.Section{ID: "locks", Title: "Locks", Heads: []string{"Name"}, Rows: [][]page.Cell{{page.Text("\u202eevil", "תור")}}}
	_, body := get(page.Node{Verdict: "Healthy", Members: s, Events: s}, nil)
	if strings.Contains(body, "\u202e") || !strings.Contains(body, `<bdi>\u202eevil</bdi> <small><bdi>תור</bdi>`) {
		t.Errorf("the page has\n%s", body)
	}
}

// The page shows each kind even without a quorum, since it reads only the local member.
func TestLists(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		ctx, cancel := context.WithCancel(t.Context())
		c := v.Recipes()
		_, err1 := c.Election("vip").Campaign(ctx, "box1")
		_, err2 := c.Mutex("migrate").Lock(ctx)
		_, err3 := c.Semaphore("upload", 3).Acquire(ctx, 2)
		q := recipes.NewQueue[string](c, "mail")
		_, err4 := q.Enqueue(ctx, "<a>")
		me, err5 := c.Register(ctx, recipes.Instance{Service: "api", ID: "a", Addr: "10.0.0.1:80"})
		limit := setting.New(c, "limit", "")
		_, err6 := limit.Set(ctx, "<10>")
		_, err7 := c.Register(ctx, recipes.Instance{Service: "agents", ID: "b", Addr: recipes.NoAddr})
		err8 := wiring.Of(me).SetApplied("limit", recipes.Applied{Version: 1, Error: "too low"})
		alerts := recipes.NewTopic[int](c, "alerts")
		_, err9 := alerts.Publish(ctx, 1)
		away, leave := context.WithCancel(ctx)
		alerts.Subscribe(away, "push", func(context.Context, *recipes.Message[int]) error { leave(); return errors.New("not now") })
		if err := errors.Join(err1, err2, err3, err4, err5, err6, err7, err8, err9); err != nil {
			t.Fatal(err)
		}
		done := make(chan error)
		go func() {
			done <- schedule.Run(ctx, c, "report", schedule.Every(time.Minute), func(context.Context, *schedule.Job) error { return errors.New("no paper") })
		}()
		v.Elapse(90 * time.Second)

		v.LoseLeader(time.Hour)
		began := time.Now()
		_, body := get(page.Node{Outdated: true, Members: page.Section{Title: "Members"}, Events: page.Section{Title: "Last events"}}, v.Etcd())
		if took := time.Since(began); took > time.Second {
			t.Errorf("without a leader it took %v", took)
		}
		row := func(cells ...string) string {
			text := "<tr[^>]*>"
			for _, c := range cells {
				text += "<t[dh][^>]*>(<a [^>]*>)?<bdi>" + c + "</bdi>.*?</t[dh]>"
			}
			return text + "</tr>"
		}
		for _, want := range []string{
			"There is no quorum",
			row("vip", "box1", `\d+`, `[\d:]+`, "0"),
			row("migrate", ".*?", `\d+`, `[\d:]+`, "0"),
			row("upload", "2 of 3", ".*?", "0"),
			row("mail", "1", "0", "0", "0", "0"),
			row("alerts", "1", "1 KiB", ".*?", "1"),
			`push \(nobody\): 1 behind`,
			row("api", "1 of 1", "10.0.0.1:80"),
			row("agents", "1", "b"),
			row("limit", "&#34;&lt;10&gt;&#34;", "1", ".*?", "0 of 1"),
			"a failed: too low",
			row("report", ".*?", "failed", ".*?", ".*?"),
			"no paper",
			"Not in use: members, files, tables, last events.",
		} {
			if !regexp.MustCompile(want).MatchString(body) {
				t.Errorf("the page lacks %s", want)
			}
		}
		if t.Failed() {
			_, main, _ := strings.Cut(body, "<main")
			main, _, _ = strings.Cut(main, "<script")
			t.Log(main)
		}
		cancel()
		v.Heal()
		<-done
	})
}

// A kind without a layout of its own has a column for each field.
func TestKindWithoutLayout(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		if _, err := v.Recipes().Semaphore("<dock>", 7, recipes.LockOptions{Owner: "box1"}).Acquire(t.Context(), 2); err != nil {
			t.Fatal(err)
		}
		k := kinds.Semaphores.Any()
		k.Plural = "berths"
		w := httptest.NewRecorder()
		page.Handler(func(context.Context) page.Node { return page.Node{} }, v.Etcd, []kinds.Kind{k}, mask.Mask{}).ServeHTTP(w, httptest.NewRequest("GET", "/", nil))
		for _, want := range []string{">Berths</h2>", "<bdi>&lt;dock&gt;</bdi>", `"Limit"><bdi>7<`, `"Used"><bdi>2<`, "<bdi>1</bdi> <small><bdi>box1<"} {
			if !strings.Contains(w.Body.String(), want) {
				t.Errorf("the page lacks %s", want)
			}
		}
	})
}

func TestMoment(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 12, 22, 3, 0, 0, 0, time.Local)
	for _, c := range []struct {
		ago  time.Duration
		want string
	}{
		{59 * time.Second, "02:59:01 [59 s ago]"},
		{150 * time.Minute, "00:30:00 [2 h 30 min ago]"},
		{4 * time.Hour, "2026-12-21 23:00:00 [4 h 0 min ago]"},
		{73 * time.Hour, "2026-12-19 02:00:00 [3 days ago]"},
		{-61 * time.Minute, "04:01:00 [in 1 h 1 min]"},
	} {
		if m := page.Moment(now.Add(-c.ago), now); fmt.Sprint(m.Main[0], " ", m.More) != c.want {
			t.Errorf("%v ago is %v, want %s", c.ago, m, c.want)
		}
	}
	if m := page.Moment(time.Time{}, now); len(m.Main) != 0 {
		t.Errorf("no time is %v", m)
	}
}

func TestSalvageNamesPossibleLoss(t *testing.T) {
	t.Parallel()
	for _, salvaged := range []bool{false, true} {
		_, body := get(page.Node{Healed: new(time.Now()), Salvaged: salvaged}, nil)
		if strings.Contains(body, "may be lost") != salvaged {
			t.Errorf("salvaged is %t, and the page has\n%s", salvaged, body)
		}
	}
}

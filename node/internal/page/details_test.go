package page_test

import (
	"context"
	"errors"
	"fmt"
	"html"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/kinds"
	"github.com/quorate/quorate/node/internal/mask"
	"github.com/quorate/quorate/node/internal/page"
	"github.com/quorate/quorate/node/internal/sample"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/schedule"
	"github.com/quorate/quorate/recipes/setting"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Two failing instances of nine are last by their IDs.
func TestServicePage(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		ctx := t.Context()
		var all []*recipes.Registration
		for i := range 9 {
			var o recipes.RegisterOptions
			if i >= 7 {
				o.Check = &recipes.Check{Probe: func(context.Context) error { return errors.New("no disk") }}
			}
			r, err := v.Recipes().Register(ctx, recipes.Instance{Service: "a b", ID: fmt.Sprint("web", i), Addr: fmt.Sprint("10.0.0.1:800", i)}, o)
			check(t, err)
			all = append(all, r)
		}
		check(t, v.Recipes().Service("a b").Drain(ctx, "web1"))
		check(t, v.Recipes().Service("a b").Drain(ctx, "web2"))
		check(t, all[2].Close(ctx))
		v.Elapse(time.Minute)
		v.LoseLeader(time.Hour)
		defer v.Heal()

		_, overview := get(page.Node{}, v.Etcd())
		wantTexts(t, overview, true, `"Instances" class="bad "><bdi>10.0.0.1:8007 (failing)</bdi>, <bdi>10.0.0.1:8008 (failing)</bdi>, <bdi>10.0.0.1:8001 (drained)`)
		link := findLink(t, overview, "and 5 more")
		_, body := getQuery(page.Node{}, v.Etcd(), link)
		if rows := strings.Count(body, `scope="row"`); rows != 9 {
			t.Errorf("%d rows", rows)
		}
		wantTexts(t, body, true, "web0", "10.0.0.1:8006", "no disk", "not running")
		wantTexts(t, body, false, "data-route=")
		header, body := getQuery(page.Node{Operate: true}, v.Etcd(), link)
		checkPolicy(t, header, body)
		wantTexts(t, body, true, `"v1/services/a%20b/drain?instance=web0"`, `"v1/services/a%20b/undrain?instance=web1"`, `/undrain?instance=web2"`)
	})
}

func TestDetailPages(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		ctx := t.Context()
		for i := range 5 {
			p := v.Process(fmt.Sprint("box", i), recipes.Options{Owner: fmt.Sprint("owner", i)})
			go p.Recipes().Mutex("l&1").Lock(p.Context())
			go p.Recipes().Semaphore("s", 1).Acquire(p.Context(), 1)
			go p.Recipes().Election("e").Campaign(p.Context(), "")
			go recipes.NewTopic[int](p, "t").Subscribe(p.Context(), fmt.Sprint("reader", i), func(context.Context, *recipes.Message[int]) error { return nil })
			v.Elapse(time.Second)
		}
		_, err := recipes.NewTopic[int](v, "t").Publish(ctx, 1)
		check(t, err)
		_, err = setting.New(v, "long", "").Set(ctx, strings.Repeat("x", 300)+"the end")
		check(t, err)
		_, err = setting.New(v, "password", "").Set(ctx, "hunter2", setting.SetOptions{Secret: true})
		check(t, err)

		_, overview := get(page.Node{}, v.Etcd())
		wantTexts(t, overview, false, "the end", "hunter2")
		for name, want := range map[string]string{"l&amp;1": "owner4", "s": "owner4", "e": "owner4", "t": "reader4", "long": "the end", "password": "not shown"} {
			_, body := getQuery(page.Node{}, v.Etcd(), findLink(t, overview, name))
			wantTexts(t, body, true, want, "Back to the overview")
			wantTexts(t, body, false, "hunter2", "cannot be read")
		}
		w := httptest.NewRecorder()
		page.Handler(func(context.Context) page.Node { return page.Node{} }, v.Etcd, kinds.Mounted(), mask.Mask{}).ServeHTTP(w, httptest.NewRequest("GET", "/?topic=t", nil))
		wantTexts(t, w.Body.String(), false, "Topic t")

		_, body := getQuery(page.Node{}, v.Etcd(), "?queue=mistyped")
		wantTexts(t, body, true, "No queue of this name")
	})
}

// The page's client has no watcher, so a page that opens a cache would crash the node.
func TestEveryLinkOpens(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		ctx, p := t.Context(), v.Process("worker")
		check(t, sample.Store(ctx, v.Recipes()))
		check(t, sample.StoreRecords(ctx, v.Recipes()))
		_, err := setting.New(v, "limit", 0).Set(ctx, 1)
		check(t, err)
		me, err := p.Recipes().Register(ctx, recipes.Instance{Service: "pollers", Addr: "a:80"})
		check(t, err)
		go me.RunAssigned(p.Context(), slices.Values([]string{"k"}), func(ctx context.Context, _ string, _ *recipes.Held) error { <-ctx.Done(); return nil })
		go schedule.Run(p.Context(), p, "backup", schedule.Every(time.Minute), func(context.Context, *schedule.Job) error { return nil })
		v.Elapse(2 * time.Minute)

		link := regexp.MustCompile(`<a href="(\?[^"#]*)`)
		queries := []string{""}
		for i := 0; i < len(queries); i++ {
			_, body := getQuery(page.Node{Operate: true}, v.Etcd(), queries[i])
			if strings.Contains(body, "cannot be read") {
				t.Errorf("%q cannot be read", queries[i])
			}
			for _, m := range link.FindAllStringSubmatch(body, -1) {
				if query := html.UnescapeString(m[1]); !slices.Contains(queries, query) {
					queries = append(queries, query)
				}
			}
		}
		for _, kind := range []string{"lock", "semaphore", "election", "queue", "topic", "setting", "service", "list"} {
			if !slices.ContainsFunc(queries, func(q string) bool { return strings.Contains(q, kind+"=") }) {
				t.Errorf("no link with %q among %q", kind, queries)
			}
		}
	})
}

// countingKV counts the requests for the rows of the table users.
type countingKV struct {
	clientv3.KV
	t      *testing.T
	counts *int
}

func (k countingKV) Get(ctx context.Context, key string, opts ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	k.record(clientv3.OpGet(key, opts...))
	return k.KV.Get(ctx, key, opts...)
}

func (k countingKV) Txn(ctx context.Context) clientv3.Txn { return countingTxn{k.KV.Txn(ctx), k} }

func (k countingKV) record(op clientv3.Op) {
	if string(op.KeyBytes()) == "users/" {
		if *k.counts++; !op.IsCountOnly() {
			k.t.Error("the page has read rows")
		}
	}
}

type countingTxn struct {
	clientv3.Txn
	kv countingKV
}

func (t countingTxn) Then(ops ...clientv3.Op) clientv3.Txn {
	for _, op := range ops {
		t.kv.record(op)
	}
	return t.Txn.Then(ops...)
}

func TestTablesAreCountedRarely(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		const batch = 1000
		for first := 0; first < 10*batch; first += batch {
			check(t, recipes.Transact(t.Context(), v, func(tx *recipes.Tx) error {
				users := recipes.NewTable[string](v, "users")
				for i := range batch {
					users.Put(tx, fmt.Sprint("confidential", first+i), "confidential")
				}
				return nil
			}))
		}
		counts, etcd := 0, clientv3.NewCtxClient(t.Context())
		etcd.KV = countingKV{v.Etcd(), t, &counts}
		h := page.Handler(func(context.Context) page.Node { return page.Node{} }, func() *clientv3.Client { return etcd }, nil, mask.Mask{})
		for range 12 {
			w := httptest.NewRecorder()
			h.ServeHTTP(w, httptest.NewRequest("GET", "/", nil))
			wantTexts(t, w.Body.String(), true, "<bdi>users</bdi>", "<bdi>10000</bdi>")
			wantTexts(t, w.Body.String(), false, "confidential")
			v.Elapse(time.Second)
		}
		if counts != 3 {
			t.Errorf("the rows were counted %d times in 12 s", counts)
		}
	})
}

func TestDeadLetterProblemLinksToItsJobs(t *testing.T) {
	p := problem.Problem{Code: "work-undone", What: `queue "a b" has dead letters`, Do: "to see their errors: peer queue dead ls 'a b'"}
	_, body := get(page.Node{Problems: []problem.Problem{p}}, nil)
	if link := findLink(t, body, "Show the dead letters"); link != "?queue=a%2520b&state=dead" {
		t.Errorf("it links to %s", link)
	}
}

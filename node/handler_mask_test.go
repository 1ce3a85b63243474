package node_test

import (
	"archive/zip"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"html"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/internal/web"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/setting"
)

const (
	markedKey   = "MARKEDKEY"
	markedValue = "MARKEDVALUE"
)

// A quotingPassword refuses each value, and quotes it.
type quotingPassword string

func (p quotingPassword) Validate() error {
	if p == "" {
		return nil
	}
	return fmt.Errorf("%q is too weak", string(p))
}

// reconcileMarkedRows runs a reconciler whose rows fail, panic, last and hang, and two outputs that fail, until the test ends.
func reconcileMarkedRows(t *testing.T, ctx context.Context, c *recipes.Client, table string) {
	rows := recipes.NewTable[string](c, table)
	for _, state := range []string{"fails", "panics", "runs", "hangs"} {
		must(c.Etcd().Put(ctx, table+"/"+state+`"/`+markedKey, `"`+state+`"`))
	}
	me := must(c.Register(ctx, recipes.Instance{Service: "the " + table, Addr: recipes.NoAddr}, recipes.RegisterOptions{TTL: 2 * time.Second}))
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	t.Cleanup(func() { cancel(); running.Wait() })
	hangs := make(chan string, 1)
	running.Go(func() {
		rows.Reconcile(ctx, recipes.Reconciler[string]{Among: me, Run: func(call context.Context, row recipes.Row[string], _ *recipes.Held) error {
			switch row.Value {
			case "fails":
				return errors.New("no route to " + row.Key)
			case "panics":
				panic(row.Key)
			case "hangs":
				hangs <- row.Key
				call = ctx
			}
			<-call.Done()
			return nil
		}})
	})
	must(c.Etcd().Delete(ctx, table+"/"+<-hangs))

	must(c.Etcd().Put(ctx, table+"-ports/"+markedKey, `"no number"`))
	ports := recipes.NewTable[int](c, table+"-ports")
	for name, compute := range map[string]func(*recipes.Tx) (int, error){
		" undecodable": func(tx *recipes.Tx) (int, error) { all, err := ports.List(tx); return len(all), err },
		" panics":      func(*recipes.Tx) (int, error) { panic(markedKey) },
	} {
		running.Go(func() { recipes.Derive(ctx, c, table+name, compute, func(context.Context, int) error { return nil }) })
	}
}

// crawl returns the responses of h for the paths, and for all subpages to which they link.
func crawl(h http.Handler, paths ...string) map[string]string {
	link := regexp.MustCompile(`href="(\?[^"]+)`)
	bodies := map[string]string{}
	for ; len(paths) > 0; paths = paths[1:] {
		if _, seen := bodies[paths[0]]; !seen {
			w := httptest.NewRecorder()
			h.ServeHTTP(w, httptest.NewRequest("GET", paths[0], nil))
			bodies[paths[0]] = w.Body.String()
			for _, match := range link.FindAllStringSubmatch(w.Body.String(), -1) {
				query, _, _ := strings.Cut(html.UnescapeString(match[1]), "#")
				paths = append(paths, "/"+query)
			}
		}
	}
	return bodies
}

func unzipTexts(report []byte) map[string]string {
	texts := map[string]string{}
	for _, f := range must(zip.NewReader(bytes.NewReader(report), int64(len(report)))).File {
		texts["report "+f.Name] = string(must(io.ReadAll(must(f.Open()))))
	}
	return texts
}

func TestRowKeysAndSecretsAreHidden(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	n, ctx := start(t, node.Config{DataDir: testenv.ShortDir(t)}), testContext(t, time.Minute)
	dialed := must(node.Dial(ctx, n.Socket()))
	t.Cleanup(func() { dialed.Close(context.Background()) })
	reconcileMarkedRows(t, ctx, n.Recipes(), "cameras")
	reconcileMarkedRows(t, ctx, dialed, "doors")
	must(n.Mutex("site/backup/nightly").Lock(ctx))
	rowLock := url.PathEscape("the cameras") + `/cameras/runs"/` + markedKey
	go n.Mutex(rowLock).Lock(ctx)
	control := &http.Client{Transport: web.UnixTransport(n.Socket())}
	defer control.CloseIdleConnections()
	socket := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		resp := must(control.Get("http://node" + r.URL.String()))
		defer resp.Body.Close()
		io.Copy(w, resp.Body)
	})
	doorLock := n.Mutex(url.PathEscape("the doors") + `/doors/runs"/` + markedKey)
	eventually(t, "a row's lock is broken", n, func() bool {
		info := must(doorLock.Info(ctx))
		if len(info.Holders) == 0 {
			return false
		}
		route := fmt.Sprintf("http://node/v1/locks/%s/break?fence=%d", url.PathEscape(info.Name), info.Holders[0].Fence)
		resp := must(control.Do(must(http.NewRequest("POST", route, nil))))
		resp.Body.Close()
		if resp.StatusCode != http.StatusNoContent {
			t.Fatalf("%s: %s", route, resp.Status)
		}
		return true
	})

	must(setting.New(n, "password", "").Set(ctx, markedValue))
	password := setting.New(n, "password", quotingPassword(""))
	password.Load()
	eventually(t, "the control socket shows the keys and the value", n, func() bool {
		shown := crawl(socket, "/v1/status", "/v1/journal", "/v1/locks", "/v1/services/the%20cameras")
		problems := fmt.Sprint(n.Status().Problems)
		wanted := []string{`table "cameras" keeps`, `table "doors" keeps`, `lock "the%20cameras`, `lock "the%20doors`, markedValue,
			`"cameras undecodable"`, `"doors undecodable"`, `"cameras panics"`}
		for _, body := range shown {
			if !strings.Contains(body, markedKey) {
				return false
			}
		}
		isMissing := func(text string) bool { return !strings.Contains(problems, text) }
		return !slices.ContainsFunc(wanted, isMissing) && strings.Count(shown["/v1/journal"], markedValue) > 1
	})
	if err := password.MarkSecret(ctx, true); err != nil {
		t.Fatal(err)
	}

	hosts := []string{"example.com"}
	paths := []string{"/", "/?list=locks", "/v1/status", "/v1/events?follow=false", "/v1/locks", "/v1/services", "/v1/services/the%20cameras",
		"/v1/services/the%20doors", "/v1/settings", "/v1/members", "/metrics", "/readyz/safe-to-stop"}
	shown := crawl(n.Handler(node.HandlerOptions{Hosts: hosts}), paths...)
	for path, body := range crawl(socket, "/", "/metrics") {
		shown["socket "+path] = body
	}
	var report, stopped bytes.Buffer
	if err := errors.Join(n.Report(ctx, &report), node.ReportStopped(ctx, &stopped, n.DataDir(), nil)); err != nil {
		t.Fatal(err)
	}
	for name, text := range unzipTexts(report.Bytes()) {
		shown[name] = text
	}
	for name, text := range unzipTexts(stopped.Bytes()) {
		shown["stopped "+name] = text
	}
	leak := regexp.MustCompile(`.{0,200}(` + markedKey + "|" + markedValue + `)`)
	for where, text := range shown {
		if found := leak.FindString(text); found != "" {
			t.Errorf("%s has %s", where, found)
		}
	}
	for where, want := range map[string]string{
		"/": "cameras/#", "/?assignments=the+cameras": "cameras/#", "/v1/services/the%20doors": "doors/#", "/v1/locks": "site/backup/nightly",
		"/metrics": `quorate_lock_waiters{lock="the%20cameras/cameras/#`, "/v1/events?follow=false": "site/backup/nightly",
	} {
		if !strings.Contains(shown[where], want) {
			t.Errorf("%s lacks %s: %s", where, want, shown[where])
		}
	}

	operated := crawl(n.Handler(node.HandlerOptions{Hosts: hosts, Operate: true}), "/", "/v1/events?follow=false")
	operated["the journal"] = string(must(json.Marshal(must(n.Journal(ctx)))))
	for _, where := range []string{"/", "/v1/events?follow=false", "the journal"} {
		if text := operated[where]; !strings.Contains(text, markedKey) || strings.Contains(text, markedValue) {
			t.Errorf("for an operator, %s must have the key, and not the value: %s", where, text)
		}
	}
}

func TestMaskTellsRowsFromOrdinaryLocks(t *testing.T) {
	t.Parallel()
	cfg, ctx := node.Config{DataDir: testenv.ShortDir(t), EtcdConfig: noFsync}, testContext(t, time.Minute)
	n := start(t, cfg)
	orders := recipes.NewTable[int](n, "orders")
	if err := recipes.Transact(ctx, n, func(tx *recipes.Tx) error { orders.Put(tx, markedKey, 1); return nil }); err != nil {
		t.Fatal(err)
	}
	must(n.Mutex("export/orders/daily").Lock(ctx))
	shipping := must(n.Recipes().Register(ctx, recipes.Instance{Service: "shipping", Addr: recipes.NoAddr}))
	billing := must(n.Recipes().Register(ctx, recipes.Instance{Service: "billing", Addr: recipes.NoAddr}))
	work, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	begun := make(chan struct{}, 2)
	hang := func() error { begun <- struct{}{}; <-work.Done(); return nil }
	running.Go(func() {
		shipping.RunAssigned(work, slices.Values([]string{"orders/eu"}), func(context.Context, string, *recipes.Held) error { return hang() })
	})
	running.Go(func() {
		orders.Reconcile(work, recipes.Reconciler[int]{Among: billing, Run: func(context.Context, recipes.Row[int], *recipes.Held) error { return hang() }})
	})
	<-begun
	<-begun
	get := func(path string) string {
		return crawl(n.Handler(node.HandlerOptions{Hosts: []string{"example.com"}}), path)[path]
	}
	requireNames := func(when string) {
		t.Helper()
		locks := get("/v1/locks")
		isMissing := func(name string) bool { return !strings.Contains(locks, name) }
		if !isMissing(markedKey) || slices.ContainsFunc([]string{"export/orders/daily", "shipping/orders/eu", "billing/orders/#"}, isMissing) {
			t.Errorf("%s: %s", when, locks)
		}
	}
	requireNames("while the reconciler runs")
	must(n.Mutex("topic/orders/mailer").Lock(ctx))
	eventually(t, "an event names the subscriber", n, func() bool { return strings.Contains(get("/v1/events?follow=false"), "topic/orders/mailer") })
	if service := get("/v1/services/shipping"); !strings.Contains(service, "orders/eu") {
		t.Errorf("the key of RunAssigned is missing: %s", service)
	}
	must(n.Etcd().Delete(ctx, "/quorate/v1/svc/billing/", clientv3.WithPrefix()))
	requireNames("without its registration")
}

// Nobody has looked at the node while the table existed.
func TestMaskOutlastsTable(t *testing.T) {
	t.Parallel()
	n, ctx := start(t, node.Config{EtcdConfig: noFsync}), testContext(t, time.Minute)
	me := must(n.Recipes().Register(ctx, recipes.Instance{Service: "recorders", Addr: recipes.NoAddr}))
	must(n.Etcd().Put(ctx, "cameras/"+markedKey, "1"))
	work, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	begun := make(chan struct{}, 1)
	running.Go(func() {
		run := func(ctx context.Context, _ recipes.Row[int], _ *recipes.Held) error {
			wait.Signal(begun)
			<-ctx.Done()
			return nil
		}
		recipes.NewTable[int](n, "cameras").Reconcile(work, recipes.Reconciler[int]{Among: me, Run: run})
	})
	<-begun
	must(n.Etcd().Delete(ctx, "cameras/"+markedKey))
	const path = "/v1/events?follow=false"
	shown := crawl(n.Handler(node.HandlerOptions{Hosts: []string{"example.com"}}), path)[path]
	if strings.Contains(shown, markedKey) || !strings.Contains(shown, "recorders/cameras/#") {
		t.Errorf("the events are %s", shown)
	}
}

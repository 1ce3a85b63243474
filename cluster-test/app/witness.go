package app

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/cmd/peer/testdns"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/setting"
)

// Witness makes a few calls every second, and notes beside them what its node says of itself. It needs
// Config.Watched.
var Witness = Workload{Name: "truth", start: newWitness, Judge: judge.Truth}

// Guest is the application that each watched node has, and GuestQuota is what it may store.
const (
	Guest      = "shop"
	GuestQuota = 1 << 20
)

const (
	witnessEvery = time.Second
	witnessWaits = 3 * time.Second
	nameServer   = "127.0.0.1:8600" // each machine has a network of its own
)

// tries are the calls of a witness. Each adds something, so that a full disk or database refuses it.
var tries = []struct {
	name string
	rest time.Duration
	call func(*witness, context.Context) error
}{
	{judge.TryRead, witnessEvery, func(w *witness, ctx context.Context) error { _, err := w.node.Etcd().Get(ctx, w.own()); return err }},
	{judge.TryWrite, witnessEvery, func(w *witness, ctx context.Context) error {
		_, err := w.node.Etcd().Put(ctx, w.own(), "x")
		return err
	}},
	{"http", witnessEvery, func(w *witness, ctx context.Context) error {
		return w.ask(ctx, http.MethodPut, "/v1/keys/"+w.own(), "x", nil)
	}},
	{"setting", witnessEvery, func(w *witness, ctx context.Context) error { _, err := w.conf.Set(ctx, history.Now()); return err }},
	{"lock", witnessEvery, func(w *witness, ctx context.Context) error { return w.lock(ctx, w.node.Recipes()) }},
	{"queue", witnessEvery, func(w *witness, ctx context.Context) error { return w.queue(ctx, w.node.Recipes()) }},
	{"topic", witnessEvery, func(w *witness, ctx context.Context) error { return w.topic(ctx, w.node.Recipes()) }},
	{"application", witnessEvery, (*witness).application},
	{judge.TryFiles, 2 * witnessEvery, (*witness).files},
}

// Tries returns the names of the calls that a witness makes.
func Tries() (names []string) {
	for _, t := range tries {
		names = append(names, t.name)
	}
	return names
}

type witness struct {
	caller
	conf    *setting.Setting[int64]
	keys    *recipes.Keys
	service *recipes.Service
	guest   *recipes.Client // of the application, once it is dialled
	failing atomic.Bool     // the last write failed
}

func newWitness(a *app) use {
	w := &witness{caller: newCaller(a), keys: a.node.Keys("witness-"), service: a.node.Service("witness")}
	w.conf = setting.New(a.node, w.own(), int64(0))
	return w
}

func (w *witness) own() string { return "witness-" + w.Node }

func (w *witness) afterFaults(context.Context) error { return nil } // the rig waits for each try

func (w *witness) work(ctx context.Context) {
	stop, err := testdns.Start(w.node, netip.MustParseAddrPort(nameServer))
	if err == nil {
		defer stop()
		_, err = w.node.Register(ctx, recipes.Instance{Service: "witness", ID: w.Process(), Addr: "10.0.0.1:80"}, recipes.RegisterOptions{NoWait: true})
	}
	if err != nil {
		w.rec.Note(history.Op{Kind: judge.Unsettled, Error: err.Error()})
		return
	}
	var all sync.WaitGroup
	for _, t := range tries {
		all.Go(func() {
			for ; ctx.Err() == nil; sleep(ctx, t.rest) {
				w.try(ctx, t.name, t.call)
			}
		})
	}
	for ; ctx.Err() == nil; sleep(ctx, witnessEvery) {
		all.Go(func() { w.look(ctx) }) // an answer that hangs must not hold up the next look
	}
	all.Wait()
	if w.guest != nil {
		closing, cancel := context.WithTimeout(context.Background(), witnessWaits)
		defer cancel()
		w.guest.Close(closing)
	}
}

func (w *witness) try(ctx context.Context, name string, call func(*witness, context.Context) error) {
	waits := witnessWaits
	if name == judge.TryFiles { // they go to several disks, one after the other
		waits *= 2
	}
	try, cancel := context.WithTimeout(ctx, waits)
	defer cancel()
	o := history.Op{Kind: judge.Try, Name: name, Call: history.Now(), Result: history.OK}
	err := call(w, try)
	if err != nil {
		o.Result, o.Error = history.No, err.Error()
	}
	if name == judge.TryWrite {
		w.failing.Store(err != nil)
	}
	if ctx.Err() == nil {
		w.rec.Note(o)
	}
}

func (w *witness) lock(ctx context.Context, c *recipes.Client) error {
	h, err := c.Mutex(w.own()).Lock(ctx)
	if err != nil {
		return err
	}
	return h.Release(ctx)
}

func (w *witness) queue(ctx context.Context, c *recipes.Client) error {
	q := recipes.NewQueue[string](c, w.own())
	if _, err := q.Enqueue(ctx, "x"); err != nil {
		return err
	}
	items, err := q.Receive(ctx, 10)
	for _, d := range items {
		err = errors.Join(err, d.Settle(nil))
	}
	return err
}

func (w *witness) topic(ctx context.Context, c *recipes.Client) error {
	_, err := recipes.NewTopic[string](c, w.own(), recipes.TopicOptions{Bound: 16}).Publish(ctx, "x")
	return err
}

// application uses the recipes as a program behind the wall of an application does.
func (w *witness) application(ctx context.Context) (err error) {
	if w.guest == nil {
		if w.guest, err = node.Dial(ctx, w.node.AppSocket(Guest)); err != nil {
			return err
		}
	}
	for _, use := range []func(context.Context, *recipes.Client) error{w.queue, w.topic, w.lock} {
		if err := use(ctx, w.guest); err != nil {
			return err
		}
	}
	return nil
}

func (w *witness) files(ctx context.Context) error {
	dir := filepath.Join(w.Dir, "witness")
	if err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(filepath.Join(dir, "now"), fmt.Append(nil, history.Now()), 0o600)); err != nil {
		return err
	}
	_, err := w.node.Files(w.own()).Put(ctx, dir)
	return err
}

// look notes the node's problems, and all that it passes off as current.
func (w *witness) look(outer context.Context) {
	ctx, cancel := context.WithTimeout(outer, witnessWaits)
	defer cancel()
	o := history.Op{Kind: judge.Said, Call: history.Now(), Result: history.OK}
	s := w.node.Status()
	for _, p := range s.Problems {
		o.Items, o.Error = append(o.Items, p.Code), o.Error+p.What+": "+p.Why+". "
	}
	_, listed := w.service.List()
	current := map[string]bool{
		"quorum": s.Quorum, "in order": s.Health().Well,
		"keys": fresh(w.keys.Fresh()), "setting": fresh(w.conf.Fresh()), "service": fresh(listed),
		"DNS": w.resolves(ctx), "metrics": w.failing.Load() && w.metricsSayQuorum(ctx), // gathering them is costly
		judge.Readyz: w.ask(ctx, http.MethodGet, "/readyz", "", nil) == nil,
	}
	var claims []string
	for what, is := range current {
		if is {
			claims = append(claims, what)
		}
	}
	slices.Sort(claims)
	if o.Item = strings.Join(claims, ","); outer.Err() == nil {
		w.rec.Note(o)
	}
}

func fresh(f recipes.Freshness) bool { return f.Err == nil && f.StaleSince.IsZero() }

// resolves reports whether DNS gives an answer without a mark, be it that the name does not exist.
func (w *witness) resolves(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, witnessWaits/3)
	defer cancel()
	answer, err := dns.ExchangeContext(ctx, new(dns.Msg).SetQuestion("witness.service.peer.", dns.TypeA).SetEdns0(512, false), nameServer)
	if err != nil || answer.Rcode != dns.RcodeSuccess && answer.Rcode != dns.RcodeNameError {
		return false
	}
	opt := answer.IsEdns0()
	return opt == nil || !slices.ContainsFunc(opt.Option, func(o dns.EDNS0) bool { return o.Option() == dns.EDNS0EDE })
}

func (w *witness) metricsSayQuorum(ctx context.Context) bool {
	answer, err := w.send(ctx, http.MethodGet, "/metrics", "", nil)
	if err != nil {
		return false
	}
	defer answer.Close()
	text, _ := io.ReadAll(answer)
	return strings.Contains(string(text), fmt.Sprintln("\nquorate_quorum", 1))
}

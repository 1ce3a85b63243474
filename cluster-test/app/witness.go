package app

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/miekg/dns"
	"github.com/prometheus/client_golang/prometheus"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/cmd/peer/testdns"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/setting"
)

// Witness makes a few calls again and again, and notes beside them what its node says of itself. Each
// machine needs a network of its own for it.
var Witness = Workload{Name: "truth", start: newWitness, Judge: judge.Status}

// Guest is the application that a witness uses if its node has it, and GuestQuota is what it may store.
const (
	Guest      = "shop"
	GuestQuota = 1 << 20
)

const (
	witnessEvery = time.Second
	witnessWaits = 3 * time.Second
	nameServer   = "127.0.0.1:8600"
	witnessKeys  = "written/"
)

// tries are the calls of a witness. Most add something, so that a full disk or database refuses them.
var tries = []struct {
	name string
	rest time.Duration // after it has worked; a call that fails is made each second
	call func(*witness, context.Context) error
}{
	{judge.ProbeRead, 2 * time.Second, func(w *witness, ctx context.Context) error { _, err := w.node.Etcd().Get(ctx, w.own()); return err }},
	{judge.ProbeWrite, 2 * time.Second, (*witness).write},
	{judge.ProbeLock, 8 * time.Second, func(w *witness, ctx context.Context) error { return w.lock(ctx, w.node.Recipes()) }},
	{judge.ProbeDelete, 15 * time.Second, func(w *witness, ctx context.Context) error { _, err := w.node.Etcd().Delete(ctx, w.own()); return err }},
	{"http", 15 * time.Second, func(w *witness, ctx context.Context) error {
		return w.ask(ctx, http.MethodPut, "/v1/keys/"+w.own(), "x", nil)
	}},
	{"setting", 15 * time.Second, func(w *witness, ctx context.Context) error { _, err := w.conf.Set(ctx, history.Now()); return err }},
	{"queue", 15 * time.Second, func(w *witness, ctx context.Context) error { return w.queue(ctx, w.node.Recipes()) }},
	{"topic", 15 * time.Second, func(w *witness, ctx context.Context) error { return w.topic(ctx, w.node.Recipes()) }},
	{judge.ProbeApp, 15 * time.Second, (*witness).application},
	{judge.ProbeFiles, 30 * time.Second, (*witness).files},
}

type witness struct {
	caller
	conf    *setting.Setting[int64]
	keys    *recipes.Keys
	service *recipes.Service
	guest   *recipes.Client       // of the application, once it is dialled
	results map[string]history.Op // the last of each try
	again   chan struct{}         // closed to have all tries made now
	writes  int

	allReadAt time.Time // of the last status without problems-unread
}

func newWitness(a *app) use {
	w := &witness{caller: newCaller(a), keys: a.node.Keys("witness-"), service: a.node.Service("witness"), results: map[string]history.Op{}, again: make(chan struct{})}
	w.conf = setting.New(a.node, w.own(), int64(0))
	return w
}

func (w *witness) own() string { return "witness-" + w.Node }

// Failing names a call of the program's witness that has not worked since that time, or returns "". If
// some were not made since then, it has them made.
func (p *Program) Failing(since int64) string {
	w := p.used[slices.Index(p.names, Witness.Name)].(*witness)
	for _, t := range tries {
		if o := w.results[t.name]; o.Result != history.OK || o.Call < since {
			if o.Result == history.OK {
				close(w.again)
				w.again = make(chan struct{})
			}
			return t.name + ": " + cmp.Or(o.Error, "no answer yet")
		}
	}
	return ""
}

// write adds a key that nobody deletes.
func (w *witness) write(ctx context.Context) error {
	w.writes++
	o := history.Op{Kind: judge.WriteAcked, Item: fmt.Sprint(w.Process(), "/", w.writes), Call: history.Now(), Result: history.OK}
	answer, err := w.node.Etcd().Put(ctx, witnessKeys+o.Item, judge.ValueOf(o.Item))
	if err == nil {
		o.N = answer.Header.Revision
		w.rec.Note(o)
	}
	return err
}

// afterFaults records which of those keys are there, and their values.
func (w *witness) afterFaults(ctx context.Context) error {
	all, err := w.node.Etcd().Get(ctx, witnessKeys, clientv3.WithPrefix())
	if err != nil {
		return err
	}
	o := history.Op{Kind: judge.FinalKeys, Result: history.OK}
	for _, kv := range all.Kvs {
		o.Items = append(o.Items, strings.TrimPrefix(string(kv.Key), witnessKeys)+"="+string(kv.Value))
	}
	w.rec.Note(o)
	return nil
}

func (w *witness) work(ctx context.Context) {
	stop, err := testdns.Start(w.node, netip.MustParseAddrPort(nameServer))
	for errors.Is(err, syscall.EMFILE) && ctx.Err() == nil {
		sleep(ctx, witnessEvery)
		stop, err = testdns.Start(w.node, netip.MustParseAddrPort(nameServer))
	}
	if err == nil {
		defer stop()
		_, err = w.node.Register(ctx, recipes.Instance{Service: "witness", ID: w.Process(), Addr: "10.0.0.1:80"}, recipes.RegisterOptions{NoWait: true})
	}
	if err != nil {
		if ctx.Err() == nil && !errors.Is(err, recipes.ErrClosed) { // the end of a node is judged as an exit
			w.rec.Note(history.Op{Kind: judge.NotRecovered, Error: err.Error()})
		}
		return
	}
	var all sync.WaitGroup
	for _, t := range tries {
		all.Go(func() {
			for ctx.Err() == nil {
				again, rest := w.again, t.rest/2+rand.N(t.rest)
				if !w.try(ctx, t.name, t.call) {
					again, rest = nil, witnessEvery
				}
				select {
				case <-time.After(rest):
				case <-again:
				case <-ctx.Done():
				}
			}
		})
	}
	all.Go(func() { // a problem may come and go between two looks
		for e := range w.node.Events(ctx) {
			if e.Type == "problem" {
				w.rec.Note(history.Op{Kind: judge.ProblemReported, Name: e.Name, Error: e.Text})
			}
		}
	})
	for i := 0; ctx.Err() == nil; sleep(ctx, witnessEvery) {
		i++
		thorough := i%10 == 0
		all.Go(func() { w.look(ctx, thorough) }) // an answer that hangs must not hold up the next look
	}
	all.Wait()
	if w.guest != nil {
		closing, cancel := context.WithTimeout(context.Background(), witnessWaits)
		defer cancel()
		w.guest.Close(closing)
	}
}

func (w *witness) try(ctx context.Context, name string, call func(*witness, context.Context) error) (worked bool) {
	waits := witnessWaits
	if name == judge.ProbeFiles { // they go to several disks, one after the other
		waits *= 2
	}
	try, cancel := context.WithTimeout(ctx, waits)
	defer cancel()
	o := history.Op{Kind: judge.Probe, Name: name, Call: history.Now(), Result: history.OK}
	err := call(w, try)
	if err != nil {
		o.Result, o.Error = history.No, err.Error()
	}
	w.results[name] = o
	if ctx.Err() == nil {
		w.rec.Note(o)
	}
	return err == nil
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
	if _, err := os.Stat(w.node.AppSocket(Guest)); err != nil { // the node has none
		return nil
	}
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

// look notes the node's problems, and all that it passes off as current. It leaves out the requests
// while nothing is amiss, unless it is thorough.
func (w *witness) look(outer context.Context, thorough bool) {
	ctx, cancel := context.WithTimeout(outer, witnessWaits)
	defer cancel()
	s := w.node.Status()
	o := history.Op{Kind: judge.StatusSample, Call: history.Now(), Result: history.OK, N: int64(s.Etcd.Applied), Live: true}
	for _, p := range s.Problems {
		if !judge.Tolerated(p.Code) {
			o.Items = append(o.Items, p.Code)
			o.Error = o.Error + p.What + ": " + p.Why + ". "
			o.Live = false
		}
	}
	w.notePatterns(s.Name, s.Problems)
	for _, m := range s.Others {
		w.notePatterns(m.Name, m.Problems)
		for _, p := range m.Problems {
			o.Error += "On " + m.Name + ": " + p.Code + ". "
		}
	}
	if !strings.Contains(o.Error, "problems-unread") {
		w.allReadAt = time.Now()
	}
	for _, m := range s.Members {
		if m.Role == "voter" {
			o.Name += m.Name + " "
		}
	}
	o.Live = o.Live && s.Phase == node.Running && s.Quorum && len(s.Health().Missing) == 0
	failing := w.results[judge.ProbeWrite].Result == history.No
	_, listed := w.service.List()
	current := map[string]bool{
		"quorum": s.Quorum, "in order": s.Health().Well, judge.SiteHealthy: s.Health().Text == "in order" || (o.Live && w.onlyStanding(s)),
		"keys": fresh(w.keys.Fresh()), "setting": fresh(w.conf.Fresh()), "service": fresh(listed),
		"DNS": failing && w.resolves(ctx), "metrics": failing && thorough && w.metricsSayQuorum(),
		judge.Readyz: (o.Live && !failing && !thorough) || w.ask(ctx, http.MethodGet, "/readyz", "", nil) == nil,
	}
	var claims []string
	for what, is := range current {
		if is {
			claims = append(claims, what)
		}
	}
	slices.Sort(claims)
	o.Item = strings.Join(claims, ",")
	if outer.Err() == nil {
		w.rec.Note(o)
	}
}

// notePatterns records those problems of a machine that describe the program or the site.
func (w *witness) notePatterns(machine string, ps []node.Problem) {
	for _, p := range ps {
		if judge.IsPattern(p.Code) {
			w.rec.Note(history.Op{Kind: judge.Pattern, Name: p.Code, Item: machine, Error: p.What})
		}
	}
}

// onlyStanding reports whether the site has problems, and all of them are of the configuration or patterns. A proxy
// node hears of another machine's new problems by gossip, and reads them at its next poll of the leader.
func (w *witness) onlyStanding(s node.Status) bool {
	all := s.SiteProblems()
	return all != nil && !slices.ContainsFunc(all, func(p node.SiteProblem) bool {
		justBegun := p.Problem.Code == "problems-unread" && time.Since(w.allReadAt) < judge.MaxDetectionDelay
		return !judge.Tolerated(p.Problem.Code) && !justBegun
	})
}

func fresh(f recipes.Freshness) bool { return f.Err == nil && f.StaleSince.IsZero() }

// resolves reports whether DNS gives an answer without a mark, be it that the name does not exist.
func (w *witness) resolves(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, witnessWaits/3)
	defer cancel()
	answer, err := dns.ExchangeContext(ctx, new(dns.Msg).SetQuestion("witness.service.peer.", dns.TypeA).SetEdns0(512, false), nameServer)
	if err != nil || (answer.Rcode != dns.RcodeSuccess && answer.Rcode != dns.RcodeNameError) {
		return false
	}
	opt := answer.IsEdns0()
	return opt == nil || !slices.ContainsFunc(opt.Option, func(o dns.EDNS0) bool { return o.Option() == dns.EDNS0EDE })
}

// metricsSayQuorum reads only the node's own metrics. All simulated processes share those of etcd, and a
// dead one would hold them up.
func (w *witness) metricsSayQuorum() bool {
	registry := prometheus.NewRegistry()
	registry.MustRegister(w.node.Collector())
	all, _ := registry.Gather()
	for _, family := range all {
		if family.GetName() == "quorate_quorum" {
			return family.Metric[0].GetGauge().GetValue() == 1
		}
	}
	return false
}

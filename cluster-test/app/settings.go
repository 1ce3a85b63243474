package app

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/recipes/setting"
)

const (
	settingNames   = 12
	settingClients = 5 // in each process
	settingKeys    = "/quorate/v1/set/"
)

// A conf is what is set. Its ID names it in histories.
type conf struct{ ID string }

// settings: clients of all processes change a few settings by all possible calls, and look at their
// copies. Each process also has one whose keys it deletes again and again, and all processes look
// at those.
type settings struct {
	*app
	shared  []*setting.Setting[conf]
	emptied map[string]*setting.Setting[conf] // by node
	values  atomic.Int64
}

func newSettings(a *app) use {
	s := &settings{app: a, emptied: map[string]*setting.Setting[conf]{}}
	for i := range a.some(settingNames) {
		s.shared = append(s.shared, setting.New(a.node, settingName(i), conf{judge.Default}))
	}
	for i := range a.Voters {
		node := fmt.Sprint("n", i+1)
		s.emptied[node] = setting.New(a.node, judge.WipedPrefix+node, conf{judge.Default})
	}
	return s
}

func settingName(i int) string { return fmt.Sprint("setting/", i) }

func (s *settings) value() conf { return conf{fmt.Sprint(s.Process(), "/", s.values.Add(1))} }

func (s *settings) work(ctx context.Context) {
	var clients sync.WaitGroup
	defer clients.Wait()
	for i := range s.some(settingClients) {
		clients.Go(func() {
			r := rand.New(rand.NewPCG(s.Seed, uint64(s.Life)<<8+uint64(i)))
			for ctx.Err() == nil {
				n := r.IntN(s.some(settingNames))
				s.once(ctx, i, settingName(n), s.shared[n], r)
				sleep(ctx, upTo(r, s.Pace))
			}
		})
	}
	for i, conf := range s.shared {
		clients.Go(func() { s.follow(ctx, s.some(settingClients)+i, settingName(i), conf) })
	}
	for node, conf := range s.emptied {
		clients.Go(func() { s.stare(ctx, judge.WipedPrefix+node, conf) })
	}
	if own := s.emptied[s.Node]; own != nil { // a later machine has none
		clients.Go(func() { s.empty(ctx, judge.WipedPrefix+s.Node, own) })
	}
}

// once changes a setting one time, or looks at it.
func (s *settings) once(ctx context.Context, client int, name string, c *setting.Setting[conf], r *rand.Rand) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	o := history.Op{Client: client, Kind: judge.SettingChange, Name: name}
	change := func(f func() (int64, error)) {
		o = s.rec.Call(o)
		var err error
		o.N, err = f()
		s.changed(o, err)
	}
	switch n := r.IntN(20); {
	case n < 8:
		s.look(client, name, c)
	case n < 14:
		next := s.value()
		o.Item = next.ID
		change(func() (int64, error) {
			return c.Update(ctx, func(now *conf) error {
				o.Items = []string{now.ID}
				*now = next
				return nil
			})
		})
	case n < 16:
		next := s.value()
		o.Item = next.ID
		change(func() (int64, error) { return c.Set(ctx, next) })
	case n < 18: // if it is as it is shown
		now, err := c.Now()
		if err != nil || now.Number == 0 {
			return
		}
		next := s.value()
		o.Item, o.Items = next.ID, []string{now.Value.ID}
		change(func() (int64, error) { return c.Set(ctx, next, setting.SetOptions{IfVersion: now.Number}) })
	case n < 19:
		all, err := c.History(ctx)
		if err != nil || len(all) == 0 {
			return
		}
		was := all[r.IntN(len(all))]
		o.Item = was.Value.ID
		change(func() (int64, error) { return c.Rollback(ctx, was.Number) })
	default:
		o.Item = judge.Default
		change(func() (int64, error) { return c.Delete(ctx) })
	}
}

// changed ends a change. If it returned a version together with ctx's error, the change was made,
// but this process may not show it yet.
func (s *settings) changed(o history.Op, err error) {
	switch {
	case errors.Is(err, setting.ErrChanged):
		o.Result, o.Error = s.outcome(err)
		if o.Result != history.Unknown {
			o.Result = history.No
		}
	case o.N > 0 && err != nil:
		o.Result, o.Error = history.OK, err.Error()
	default:
		o.Result, o.Error = s.outcome(err)
	}
	s.rec.Return(o)
}

func (s *settings) look(client int, name string, c *setting.Setting[conf]) {
	o := history.Op{Client: client, Kind: judge.SettingRead, Name: name, Call: history.Now()}
	now, err := c.Now()
	s.saw(o, now, err)
}

// saw records what a process shows. While the value is not known, it comes with an error.
func (s *settings) saw(o history.Op, now setting.Version[conf], err error) {
	o.N = now.Number
	o.Item = now.Value.ID
	o.Result = history.OK
	if err != nil {
		o.Error = err.Error()
		if now.Number == 0 {
			o.Result = history.No
		}
	}
	s.rec.Note(o)
}

// follow records what the setting's watch yields. Each value was current at some time after the
// previous one.
func (s *settings) follow(ctx context.Context, client int, name string, c *setting.Setting[conf]) {
	since := history.Now()
	for now, err := range c.Watch(ctx) {
		s.saw(history.Op{Client: client, Kind: judge.SettingRead, Name: name, Call: since}, now, err)
		sleep(ctx, 20*time.Millisecond)
		since = history.Now()
	}
}

// stare looks at a setting whose keys are gone now and then.
func (s *settings) stare(ctx context.Context, name string, c *setting.Setting[conf]) {
	for ctx.Err() == nil {
		s.look(0, name, c)
		sleep(ctx, 5*s.glance())
	}
}

// empty sets a setting, and then deletes its keys directly, which no program should do.
func (s *settings) empty(ctx context.Context, name string, c *setting.Setting[conf]) {
	r := rand.New(rand.NewPCG(s.Seed, uint64(s.Life)))
	for ctx.Err() == nil {
		try, cancel := context.WithTimeout(ctx, 2*time.Second)
		next := s.value()
		o := s.rec.Call(history.Op{Kind: judge.SettingChange, Name: name, Item: next.ID})
		var err error
		o.N, err = c.Set(try, next)
		s.changed(o, err)
		sleep(ctx, upTo(r, time.Second))
		o = s.rec.Call(history.Op{Kind: judge.SettingWiped, Name: name})
		_, err = s.node.Etcd().Delete(try, settingKeys+url.PathEscape(name)+"/", clientv3.WithPrefix())
		o.Result = history.OK
		if err != nil {
			o.Result, o.Error = history.Unknown, err.Error()
		}
		s.rec.Return(o)
		cancel()
		sleep(ctx, upTo(r, s.rest(2*time.Second)))
	}
}

// afterFaults checks that everything can be set, and the store has each version.
func (s *settings) afterFaults(ctx context.Context) error {
	for i, c := range s.shared {
		next := s.value()
		o := s.rec.Call(history.Op{Kind: judge.SettingChange, Name: settingName(i), Item: next.ID})
		var err error
		o.N, err = c.Set(ctx, next)
		s.changed(o, err)
		if err != nil {
			return err
		}
		s.look(0, settingName(i), c)
		all, err := c.History(ctx)
		if err != nil {
			return err
		}
		kept := history.Op{Kind: judge.SettingHistory, Name: settingName(i), Result: history.OK}
		for _, v := range all {
			kept.Items = append(kept.Items, judge.VersionOf(v.Number, v.Value.ID))
		}
		s.rec.Note(kept)
	}
	return nil
}

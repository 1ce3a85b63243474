package overload

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/quorate/quorate/cluster-test/rig"
	"github.com/quorate/quorate/cluster-test/slowsync"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node"
)

// patience bounds whatever is waited for and not measured.
const patience = 2 * time.Minute

// A machine is a child and its disk.
type machine struct {
	rig.Program
	disk  slowsync.Disk
	stock *rig.StockMember // nil if the child has a node
}

func (m *machine) ask(ctx context.Context, o order) (s state, err error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	if err := m.Send(o); err != nil {
		return s, m.Explain(err)
	}
	line, err := m.Next(ctx)
	if err != nil {
		return s, err
	}
	return s, json.Unmarshal([]byte(line), &s)
}

// A trio is three machines: ours, or with stock members.
type trio struct {
	site     *rig.Site
	machines []*machine
	holders  int64
}

// limits are what a trio has, and what runs on it from the start.
type limits struct {
	share   float64 // of a processor, for each machine; 0: no limit
	syncs   time.Duration
	holders int // in all
}

// form returns when all holders have their locks. close must follow, also after an error.
func form(ctx context.Context, stock bool, l limits) (t *trio, err error) {
	t = &trio{holders: int64(l.holders)}
	self, err := os.Executable()
	if err != nil {
		return t, err
	}
	if t.site, _, err = rig.NewSite(); err != nil {
		return t, err
	}
	addrs, err := t.site.Loopback(rig.Voters)
	if err != nil {
		return t, err
	}
	secret := node.NewSecret()
	for i := range addrs {
		m := &machine{}
		t.machines = append(t.machines, m)
		if m.Program, err = t.site.Launch(rig.Launch{Args: []string{self, ChildArg}, Log: filepath.Join(t.site.Dir, fmt.Sprint("log", i+1)), Disk: &m.disk}); err != nil {
			return t, err
		}
	}
	if stock {
		if err := t.startStock(ctx); err != nil {
			return t, err
		}
	}
	err = rig.All(t.machines, func(m *machine) error {
		i := slices.Index(t.machines, m)
		s := start{Self: i, Addrs: rig.Join(addrs), Dir: filepath.Join(t.site.Dir, fmt.Sprint("n", i+1)), Secret: secret}
		if stock {
			s.StockSocket = m.stock.Socket
		}
		_, err := m.ask(ctx, order{Start: &s})
		if err == nil {
			_, err = m.ask(ctx, order{Holders: (l.holders + i) / len(addrs)})
		}
		return err
	})
	if err != nil {
		return t, err
	}
	if _, calm, err := t.calm(ctx, patience); !calm {
		return t, errors.Join(errors.New("not all holders get their locks, before any trouble"), err)
	}
	for _, m := range t.machines {
		var others []rig.Program
		if stock {
			others = append(others, m.stock.Program)
		}
		m.disk.Set(l.syncs)
		if l.share > 0 {
			if err := t.site.Limit(m.Program, l.share, others...); err != nil {
				return t, fmt.Errorf("%w; run it as root, or with --cpu 0", err)
			}
		}
	}
	return t, nil
}

// startStock gives each machine a stock member. They use no TLS, which is etcd at its fastest.
func (t *trio) startStock(ctx context.Context) error {
	cluster, err := t.site.NewStock(ctx, t.site.Dir, rig.StockOptions{Members: len(t.machines)})
	if err != nil {
		return err
	}
	for i, m := range t.machines {
		m.stock = cluster[i]
		m.stock.Disk = &m.disk
	}
	return cluster.Start(ctx)
}

func (t *trio) close() error {
	for _, m := range t.machines {
		if m.stock != nil {
			m.stock.Off()
		}
		m.Off()
		m.disk.Close()
	}
	if t.site == nil {
		return nil
	}
	return t.site.End(false)
}

// look asks all machines at once. Its states are in their order.
func (t *trio) look(ctx context.Context, o order) ([]state, error) {
	all := make([]state, len(t.machines))
	return all, rig.All(t.machines, func(m *machine) (err error) {
		all[slices.Index(t.machines, m)], err = m.ask(ctx, o)
		return err
	})
}

// calm waits until all locks are held and a write on each machine is quick, for at most that long.
func (t *trio) calm(ctx context.Context, most time.Duration) (took time.Duration, calm bool, err error) {
	for began := time.Now(); time.Since(began) < most; wait.Sleep(ctx, 200*time.Millisecond) {
		all, err := t.look(ctx, order{Write: true})
		if err != nil {
			return 0, false, err
		}
		held := int64(0)
		for _, s := range all {
			held += s.Held
		}
		if held == t.holders && !slices.ContainsFunc(all, func(s state) bool { return s.Error != "" }) {
			return time.Since(began), true, nil
		}
	}
	return most, false, nil
}

// find returns the machine that leads raft, or one that does not.
func (t *trio) find(ctx context.Context, leads bool) (*machine, error) {
	for began := time.Now(); time.Since(began) < patience; wait.Sleep(ctx, 100*time.Millisecond) {
		all, err := t.look(ctx, order{})
		if err != nil {
			return nil, err
		}
		if i := slices.IndexFunc(all, func(s state) bool { return s.Leads == leads }); i >= 0 {
			return t.machines[i], nil
		}
	}
	return nil, errors.New("the members have no leader")
}

// lost counts the locks that all holders have lost so far.
func (t *trio) lost(ctx context.Context) (n int64, err error) {
	all, err := t.look(ctx, order{})
	for _, s := range all {
		n += s.Lost
	}
	return n, err
}

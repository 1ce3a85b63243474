package recipes_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// A bank moves money between accounts. Each transfer also takes the next number, and writes a record, a job and a
// message. The job's handler counts itself in the record.
type bank struct {
	t     *testing.T
	mu    sync.Mutex
	calls map[string]bankCall
}

type bankCall struct {
	number int
	err    error
}

type bankRecord struct{ From, To, Amount, Number, Handled int }

const bankAccounts, bankStart = 5, 100

var errOverdrawn = errors.New("overdrawn")

type bankHandles struct {
	accounts, counters *recipes.Table[int]
	records            *recipes.Table[bankRecord]
	jobs               *recipes.Queue[string]
	events             *recipes.Topic[string]
}

func openBank(src recipes.Source) bankHandles {
	return bankHandles{
		recipes.NewTable[int](src, "accounts"), recipes.NewTable[int](src, "counters"), recipes.NewTable[bankRecord](src, "records"),
		recipes.NewQueue[string](src, "jobs", recipes.QueueOptions{MaxAttempts: -1}), recipes.NewTopic[string](src, "events"),
	}
}

// transfers runs until stop is done. Accounts hold their difference to bankStart.
func (b *bank) transfers(ctx, stop context.Context, src recipes.Source, name string, pause time.Duration) {
	h := openBank(src)
	for i := 0; stop.Err() == nil && ctx.Err() == nil; i++ {
		id, r := fmt.Sprint(name, "-", i), bankRecord{From: rand.N(bankAccounts), To: rand.N(bankAccounts), Amount: rand.N(80)}
		timeout := time.Minute
		if i%4 == 3 {
			timeout = rand.N(time.Second) // an impatient caller
		}
		call, cancel := context.WithTimeout(ctx, timeout)
		err := recipes.Transact(call, src, func(tx *recipes.Tx) error {
			from, _, _ := h.accounts.Get(tx, fmt.Sprint(r.From))
			h.accounts.Put(tx, fmt.Sprint(r.From), from-r.Amount)
			if from-r.Amount < -bankStart {
				return errOverdrawn
			}
			to, _, _ := h.accounts.Get(tx, fmt.Sprint(r.To))
			h.accounts.Put(tx, fmt.Sprint(r.To), to+r.Amount)
			r.Number, _, _ = h.counters.Get(tx, "n")
			h.counters.Put(tx, "n", r.Number+1)
			h.records.Put(tx, id, r, recipes.RowOptions{TTL: time.Duration(i%2) * 24 * time.Hour})
			h.jobs.EnqueueTx(tx, id)
			h.events.PublishTx(tx, id)
			return nil
		})
		b.mu.Lock()
		b.calls[id] = bankCall{r.Number, err}
		b.mu.Unlock()
		transact(call, src, func(tx *recipes.Tx) { // reads see the write, and a consistent state
			sum := 0
			for a := range bankAccounts {
				v, _, _ := h.accounts.Get(tx, fmt.Sprint(a))
				sum += v
			}
			if _, found, readErr := h.records.Get(tx, id); readErr == nil && (sum != 0 || (err == nil && !found)) {
				b.t.Errorf("after %s: the sum is %d; found: %v", id, sum, found)
			}
		})
		cancel()
		if errors.Is(err, recipes.ErrClosed) {
			return
		}
		time.Sleep(rand.N(pause))
	}
}

func (b *bank) consume(ctx context.Context, src recipes.Source) {
	h := openBank(src)
	h.jobs.Consume(ctx, 2, func(ctx context.Context, d *recipes.Delivery[string]) error {
		return transact(ctx, src, func(tx *recipes.Tx) {
			r, found, err := h.records.Get(tx, d.Value)
			if !found && err == nil {
				b.t.Errorf("job %s has no record", d.Value)
			}
			r.Handled++
			h.records.Put(tx, d.Value, r, recipes.RowOptions{KeepTTL: true})
			d.AckTx(tx)
		})
	})
}

// check drains the queue, and replays the records.
func (b *bank) check(ctx context.Context, src recipes.Source) {
	t, h := b.t, openBank(src)
	consuming, stop := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { b.consume(consuming, src) })
	for must(src.Recipes().Etcd().Get(ctx, "/quorate/v1/queue/jobs/q/i/", clientv3.WithPrefix(), clientv3.WithCountOnly())).Count > 0 {
		time.Sleep(200 * time.Millisecond)
	}
	stop()
	wg.Wait()
	var records []recipes.Row[bankRecord]
	var accounts []recipes.Row[int]
	must(0, transact(ctx, src, func(tx *recipes.Tx) { records, _ = h.records.List(tx); accounts, _ = h.accounts.List(tx) }))
	slices.SortFunc(records, func(a, b recipes.Row[bankRecord]) int { return a.Value.Number - b.Value.Number })
	balances, stored := map[string]int{}, map[string]bool{}
	var order, messages []string
	for i, row := range records {
		r, call := row.Value, b.calls[row.Key]
		balances[fmt.Sprint(r.From)] -= r.Amount
		if r.Number != i || r.Handled != 1 || balances[fmt.Sprint(r.From)] < -bankStart || call.number != i {
			t.Fatalf("record %d: %+v, %+v", i, row, call)
		}
		if call.err != nil && !errors.Is(call.err, recipes.ErrUnknownOutcome) {
			t.Errorf("%s took effect after: %v", row.Key, call.err)
		}
		balances[fmt.Sprint(r.To)] += r.Amount
		stored[row.Key], order = true, append(order, row.Key)
	}
	for _, a := range accounts {
		if a.Value != balances[a.Key] {
			t.Errorf("account %s has %d, its records say %d", a.Key, a.Value, balances[a.Key])
		}
	}
	counts := map[string]int{}
	for id, call := range b.calls {
		switch {
		case call.err == nil && !stored[id]:
			t.Errorf("%s was lost", id)
		case call.err == nil:
			counts["acknowledged"]++
		case errors.Is(call.err, recipes.ErrUnknownOutcome):
			counts[fmt.Sprint("unknown, applied ", stored[id])]++
		case call.err == errOverdrawn:
			counts["overdrawn"]++
		default:
			counts["failed"]++
		}
	}
	must(h.events.Publish(ctx, "end"))
	reading, stop := context.WithCancel(ctx)
	defer stop()
	h.events.Subscribe(reading, "check", func(_ context.Context, m *recipes.Message[string]) error {
		if m.Value == "end" {
			stop()
		} else {
			messages = append(messages, m.Value)
		}
		return nil
	})
	if !slices.Equal(messages, order) {
		t.Errorf("%d messages differ from %d records", len(messages), len(order))
	}
	t.Log("bank:", counts)
}

// Single requests fail here, which the simulation of whole clusters rarely achieves.
func TestTxBank(t *testing.T) {
	testenv.Long(t)
	nodetest.Virtual(t, 2, func(t *testing.T, v *nodetest.VirtualNode) {
		b := &bank{t: t, calls: map[string]bankCall{}}
		stop, cancel := context.WithCancel(t.Context())
		defer cancel()
		var wg sync.WaitGroup
		start := func() *nodetest.Process {
			name := fmt.Sprint("p", v.Rand().Int64())
			p := v.Process(name)
			p.Faults(nodetest.Faults{Delay: 0.1, Error: 0.03, Unknown: 0.15, LostWatch: 0.02, Compaction: 0.03, NoLeader: 0.002})
			for i := range 2 {
				wg.Go(func() { b.transfers(p.Context(), stop, p, fmt.Sprint(name, ".", i), time.Second) })
			}
			wg.Go(func() { b.consume(stop, p) })
			return p
		}
		ps := []*nodetest.Process{start(), start(), start()}
		for range 12 {
			v.Elapse(5 * time.Second)
			switch i := v.Rand().IntN(len(ps)); v.Rand().IntN(5) {
			case 0:
				ps[i].Crash()
				ps[i] = start()
			case 1:
				ps[i].Pause()
				v.Elapse(12 * time.Second)
				ps[i].Resume()
			case 2:
				v.LoseLeader(3 * time.Second)
			case 3:
				v.NoSpace(time.Second)
			default:
				v.Compact()
			}
		}
		cancel()
		v.Heal()
		wg.Wait()
		v.Elapse(time.Minute) // for late requests
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		b.check(ctx, v)
	})
}

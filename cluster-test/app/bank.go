package app

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/recipes"
)

const (
	bankClients  = 6 // in each process
	bankAccounts = 5
	bankCounter  = "transfers"
	recordTTL    = 30 * 24 * time.Hour        // of half of the records; no run lasts so long
	eventsKeep   = 100 * 365 * 24 * time.Hour // readers skip older messages, and a wrong clock may date one to 1970
)

var errOverdrawn = errors.New("overdrawn")

// bank: clients of all processes move money between a few accounts, by transactions; see judge.Bank.
type bank struct {
	*app
	accounts *recipes.Table[int]
	counters *recipes.Table[int64]
	records  *recipes.Table[judge.LedgerEntry]
	jobs     *recipes.Queue[string]
	events   *recipes.Topic[string]
}

func newBank(a *app) use {
	return &bank{
		app:      a,
		accounts: recipes.NewTable[int](a.node, "bank-accounts"),
		counters: recipes.NewTable[int64](a.node, "bank-counters"),
		records:  recipes.NewTable[judge.LedgerEntry](a.node, "bank-records"),
		jobs:     recipes.NewQueue[string](a.node, "bank", recipes.QueueOptions{MaxAttempts: -1}),
		events:   recipes.NewTopic[string](a.node, "bank", recipes.TopicOptions{Keep: eventsKeep}),
	}
}

func (b *bank) work(ctx context.Context) {
	var clients sync.WaitGroup
	defer clients.Wait()
	clients.Go(func() { b.consume(ctx) })
	for i := range b.some(bankClients) {
		clients.Go(func() { b.runClient(ctx, i) })
	}
}

func (b *bank) runClient(ctx context.Context, client int) {
	r := rand.New(rand.NewPCG(b.Seed, uint64(b.Life)<<8+uint64(client)))
	var requests []judge.LedgerEntry
	for ctx.Err() == nil {
		timeout := 30 * time.Second // it outlasts an election, so that the outcome is found out
		if r.IntN(4) == 0 {
			timeout = upTo(r, time.Second)
		}
		call, cancel := context.WithTimeout(ctx, timeout)
		switch n := r.IntN(10); {
		case n < 2:
			b.audit(call, client)
		case n < 4 && len(requests) > 0: // whatever its result was
			b.transfer(call, client, requests[len(requests)-1-r.IntN(min(len(requests), 20))])
		default:
			id := fmt.Sprint(b.Process(), "/", client, "/", len(requests))
			requests = append(requests, judge.LedgerEntry{ID: id, From: r.IntN(bankAccounts), To: r.IntN(bankAccounts), Amount: r.IntN(80)})
			b.transfer(call, client, requests[len(requests)-1])
		}
		cancel()
		sleep(ctx, upTo(r, 2*b.Pace))
	}
}

type receipt struct {
	number   int64
	repeated bool
}

func (b *bank) transfer(ctx context.Context, client int, request judge.LedgerEntry) {
	o := b.rec.Call(history.Op{Client: client, Kind: judge.Transfer, Item: request.ID})
	got, err := recipes.TransactValue(ctx, b.node, func(tx *recipes.Tx) (receipt, error) { return b.apply(tx, request) })
	o.N, o.Live = got.number, got.repeated
	o.Result, o.Error = b.outcome(err)
	if errors.Is(err, errOverdrawn) {
		o.Result = history.No
	}
	b.rec.Return(o)
}

// apply ignores the errors of its reads, since they fail the transaction anyway.
func (b *bank) apply(tx *recipes.Tx, e judge.LedgerEntry) (receipt, error) {
	if earlier, found, _ := b.records.Get(tx, e.ID); found {
		return receipt{earlier.Number, true}, nil
	}
	from, _, _ := b.accounts.Get(tx, fmt.Sprint(e.From))
	b.accounts.Put(tx, fmt.Sprint(e.From), from-e.Amount)
	if from-e.Amount < -judge.BankCredit {
		return receipt{}, errOverdrawn
	}
	to, _, _ := b.accounts.Get(tx, fmt.Sprint(e.To))
	b.accounts.Put(tx, fmt.Sprint(e.To), to+e.Amount)
	count, _, _ := b.counters.Get(tx, bankCounter)
	e.Number = count + 1
	b.counters.Put(tx, bankCounter, e.Number)
	b.records.Put(tx, e.ID, e, recipes.RowOptions{TTL: time.Duration(e.Amount%2) * recordTTL})
	b.jobs.EnqueueTx(tx, e.ID)
	b.events.PublishTx(tx, e.ID)
	return receipt{number: e.Number}, nil
}

// consume counts each job in its record. A job without a record makes one, which the checker then finds.
func (b *bank) consume(ctx context.Context) {
	b.jobs.Consume(ctx, 2, func(ctx context.Context, d *recipes.Delivery[string]) error {
		return recipes.Transact(ctx, b.node, func(tx *recipes.Tx) error {
			e, _, err := b.records.Get(tx, d.Value)
			e.ID = d.Value
			e.Handled++
			b.records.Put(tx, d.Value, e, recipes.RowOptions{KeepTTL: true, TTL: recordTTL})
			d.AckTx(tx)
			return err
		})
	})
}

func (b *bank) audit(ctx context.Context, client int) error {
	o := history.Op{Client: client, Kind: judge.Audit, Call: history.Now()}
	read, err := recipes.TransactValue(ctx, b.node, func(tx *recipes.Tx) (read history.Op, err error) {
		accounts, _ := b.accounts.List(tx)
		for _, a := range accounts {
			read.Items = append(read.Items, judge.Balance(a.Key, a.Value))
		}
		read.N, _, err = b.counters.Get(tx, bankCounter)
		return read, err
	})
	o.N, o.Items = read.N, read.Items
	o.Result, o.Error = b.outcome(err)
	b.rec.Note(o)
	return err
}

// afterFaults works off the jobs, and reads the ledger, the balances and the messages.
func (b *bank) afterFaults(ctx context.Context) error {
	if err := b.drain(ctx); err != nil {
		return fmt.Errorf("work off the jobs: %w", err)
	}
	call := history.Now()
	ledger, err := recipes.TransactValue(ctx, b.node, func(tx *recipes.Tx) (ledger history.Op, err error) {
		records, _ := b.records.List(tx)
		for _, r := range records {
			ledger.Items = append(ledger.Items, r.Value.String())
		}
		ledger.N, _, err = b.counters.Get(tx, bankCounter)
		return ledger, err
	})
	if err != nil {
		return err
	}
	ledger.Kind, ledger.Call, ledger.Result = judge.Ledger, call, history.OK
	b.rec.Note(ledger)
	return cmp.Or(b.audit(ctx, 0), b.readStatement(ctx))
}

func (b *bank) drain(ctx context.Context) error {
	var consumer sync.WaitGroup
	defer consumer.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	consumer.Go(func() { b.consume(ctx) })
	for {
		in, err := b.jobs.Info(ctx)
		if err != nil || in.Ready+in.Delayed+in.Taken == 0 {
			return err
		}
		sleep(ctx, 200*time.Millisecond)
	}
}

func (b *bank) readStatement(ctx context.Context) error {
	o := history.Op{Kind: judge.Statement, Call: history.Now(), Result: history.OK}
	in, err := b.events.Info(ctx)
	if err != nil {
		return err
	}
	o.N = in.Published
	if in.Messages > 0 {
		for m, err := range b.events.Follow(ctx, recipes.SubscribeOptions{Since: time.Unix(1, 0)}) {
			if err != nil {
				return fmt.Errorf("read %d messages: %w", in.Messages, err)
			}
			o.Items = append(o.Items, m.Value)
			if m.Number >= in.Published {
				break
			}
		}
	}
	b.rec.Note(o)
	return nil
}

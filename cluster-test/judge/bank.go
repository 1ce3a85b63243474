package judge

import (
	"fmt"
	"maps"
	"slices"

	"github.com/quorate/quorate/cluster-test/history"
)

// The operations of the bank. A transfer is one transaction: it moves money, takes the next number, and writes a record,
// a job and a message. The job's handler counts itself in the record, together with its ack.
const (
	// Transfer is the request Item, which may be repeated. N is its number, from 1. Live: the record was already there.
	Transfer = "transfer"
	// Audit reads the number of transfers N, and the balances in Items; see [Balance].
	Audit = "audit"
	// Ledger reads the number of transfers N and all records, once the queue is empty. Items are [LedgerEntry] strings.
	Ledger = "ledger"
	// Statement reads the topic, to which N messages were published. Items are the retained ones, which are the newest.
	Statement = "statement"
)

// BankCredit is how far below zero an account may go. All begin at zero.
const BankCredit = 100

const (
	ruleSerializable = "transactions are serializable"
	ruleExactlyOnce  = "a transaction that returns nil has taken effect exactly once"
	ruleNoEffect     = "a transaction that fails has had no effect"
	ruleAtomic       = "rows, jobs, messages and the ack commit together"
)

// A LedgerEntry is the record of a transfer.
type LedgerEntry struct {
	ID       string
	Number   int64
	From, To int
	Amount   int
	Handled  int // how often its job's transaction has taken effect
}

func (e LedgerEntry) String() string {
	return fmt.Sprintf("%s %d %d %d %d %d", e.ID, e.Number, e.From, e.To, e.Amount, e.Handled)
}

// Balance is an element of an audit's Items.
func Balance(account string, amount int) string { return fmt.Sprint(account, " ", amount) }

// Bank checks transactions.
//
//   - Transfers have consecutive numbers, in the order of real time, and a repeated request gets its first number.
//   - A ledger has each acknowledged transfer, and none that failed. Each has had its job handled once, and its message.
//   - An audit sees the balances after a prefix of the ledger, with all that was acknowledged before.
func Bank(h []history.Op) Verdict {
	v := newVerdict(h)
	b := bankHistory{v: v, ok: map[string][]history.Op{}, mayExist: map[string]bool{}}
	for _, o := range h {
		if o.Kind == Transfer {
			b.transfers = append(b.transfers, o)
			b.mayExist[o.Item] = b.mayExist[o.Item] || o.Result != history.No
		}
		if o.Kind == Transfer || o.Kind == Audit {
			v.count(o)
		}
		if o.Result == history.OK {
			b.ok[o.Kind] = append(b.ok[o.Kind], o)
		}
	}
	b.checkNumbers()
	for _, audit := range b.ok[Audit] {
		sum := 0
		for _, amount := range parseBalances(audit) {
			sum += amount
		}
		if sum != 0 {
			b.blameTransfers(ruleSerializable, "the balances add up to %d: %v", sum, audit)
		}
	}
	for _, ledger := range b.ok[Ledger] {
		if entries, complete := b.checkLedger(ledger); complete {
			b.checkBalances(ledger, entries)
			b.checkStatements(ledger, entries)
		}
	}
	return *v
}

type bankHistory struct {
	v         *Verdict
	transfers []history.Op            // with any result
	ok        map[string][]history.Op // by kind
	mayExist  map[string]bool         // by request
}

// blameTransfers records a violation that any transfer may have caused, since each builds on what the others wrote.
func (b bankHistory) blameTransfers(rule, format string, args ...any) {
	b.v.addViolation(rule, format, args...)
	last := &b.v.Violations[len(b.v.Violations)-1]
	last.ops = append(last.ops, b.transfers...)
}

func (b bankHistory) checkNumbers() {
	byNumber, byRequest := map[int64]history.Op{}, map[string]history.Op{}
	for _, o := range b.ok[Transfer] {
		if other, seen := byRequest[o.Item]; seen && other.N != o.N {
			b.v.addViolation(ruleExactlyOnce, "one request has two numbers: %v and %v", other, o)
		} else if other, seen := byNumber[o.N]; seen && other.Item != o.Item {
			b.blameTransfers(ruleSerializable, "two requests have one number: %v and %v", other, o)
		}
		byNumber[o.N], byRequest[o.Item] = o, o
	}
	var newest history.Op
	all := slices.Concat(b.ok[Transfer], b.ok[Audit])
	forEachInCallOrder(all, all, func(o history.Op, ended []history.Op) {
		for _, earlier := range ended {
			if earlier.N > newest.N {
				newest = earlier
			}
		}
		if o.N < newest.N && !o.Live {
			b.blameTransfers(ruleSerializable, "%v has not seen the earlier %v", o, newest)
		}
	})
}

// checkLedger returns the entries in the order of their numbers, and whether these are consecutive.
func (b bankHistory) checkLedger(ledger history.Op) (entries []LedgerEntry, complete bool) {
	numbers, read := map[string]int64{}, withoutItems(ledger)
	for _, item := range ledger.Items {
		var e LedgerEntry
		fmt.Sscan(item, &e.ID, &e.Number, &e.From, &e.To, &e.Amount, &e.Handled) // a damaged entry fails the checks below
		entries, numbers[e.ID] = append(entries, e), e.Number
		if !b.mayExist[e.ID] {
			b.blameTransfers(ruleNoEffect, "%v has %+v", read, e)
		}
		if e.Handled != 1 {
			b.blameTransfers(ruleAtomic, "the job was handled %d times: %v has %+v", e.Handled, read, e)
		}
	}
	for _, o := range b.ok[Transfer] {
		if o.Return < ledger.Call && numbers[o.Item] != o.N {
			b.v.addViolation(ruleExactlyOnce, "%v has the number %d in %v", o, numbers[o.Item], read)
		}
	}
	slices.SortFunc(entries, func(a, b LedgerEntry) int { return int(a.Number - b.Number) })
	complete = int64(len(entries)) == ledger.N
	for i, e := range entries {
		complete = complete && e.Number == int64(i+1)
	}
	if !complete {
		b.blameTransfers(ruleExactlyOnce, "the %d records are not numbered from 1 to the count of %v", len(entries), read)
	}
	return entries, complete
}

// checkBalances replays the entries, and compares each audit with the balances at its number.
func (b bankHistory) checkBalances(ledger history.Op, entries []LedgerEntry) {
	audits := map[int64][]history.Op{}
	for _, o := range b.ok[Audit] {
		audits[o.N] = append(audits[o.N], o)
	}
	balances := map[string]int{}
	for _, e := range entries {
		from, to := fmt.Sprint(e.From), fmt.Sprint(e.To)
		balances[from] -= e.Amount
		if balances[from] < -BankCredit {
			b.blameTransfers(ruleSerializable, "%v has %+v, which overdraws its account", withoutItems(ledger), e)
		}
		balances[to] += e.Amount
		maps.DeleteFunc(balances, func(_ string, amount int) bool { return amount == 0 })
		for _, o := range audits[e.Number] {
			if !maps.Equal(parseBalances(o), balances) {
				b.blameTransfers(ruleSerializable, "%v differs from the balances %v of %v", o, balances, withoutItems(ledger))
			}
		}
	}
}

// checkStatements compares the messages with the entries. Both are read when no transfer is made any more.
func (b bankHistory) checkStatements(ledger history.Op, entries []LedgerEntry) {
	for _, o := range b.ok[Statement] {
		newest := entries[max(len(entries)-len(o.Items), 0):]
		if o.N != ledger.N || !slices.EqualFunc(newest, o.Items, func(e LedgerEntry, id string) bool { return e.ID == id }) {
			b.v.addViolation(ruleAtomic, "the messages of %v are not the records of %v", withoutItems(o), withoutItems(ledger))
		}
	}
}

// parseBalances returns the balances of an audit that are not zero.
func parseBalances(audit history.Op) map[string]int {
	balances := map[string]int{}
	for _, item := range audit.Items {
		var account string
		var amount int
		if fmt.Sscan(item, &account, &amount); amount != 0 {
			balances[account] = amount
		}
	}
	return balances
}

func withoutItems(o history.Op) history.Op {
	o.Items = nil
	return o
}

package judge

import (
	"testing"

	"github.com/quorate/quorate/cluster-test/history"
)

func TestBank(t *testing.T) {
	first, second := LedgerEntry{"p", 1, 0, 1, 60, 1}, LedgerEntry{"q", 2, 1, 2, 10, 1}
	changed := func(e LedgerEntry, change func(*LedgerEntry)) LedgerEntry { change(&e); return e }
	ledger := func(count int64, entries ...LedgerEntry) []history.Op {
		o := op("a", Ledger, 100, 101, n(count))
		for _, e := range entries {
			o.Items = append(o.Items, e.String())
		}
		return ops(o)
	}
	p := op("a", Transfer, 1, 2, value("p"), n(1))
	q := func(more ...func(*history.Op)) history.Op {
		return op("b", Transfer, 3, 4, append([]func(*history.Op){value("q"), n(2)}, more...)...)
	}
	audit := func(at, count int64, balances ...string) []history.Op {
		return ops(op("c", Audit, at, at+1, n(count), items(balances...)))
	}
	statement := func(count int64, ids ...string) []history.Op {
		return ops(op("a", Statement, 102, 103, n(count), items(ids...)))
	}
	both := concat(ops(p, q()), ledger(2, first, second))
	runCases(t, Bank, []testCase{
		{"two transfers", concat(both, audit(5, 2, "0 -60", "1 50", "2 10", "3 0"), statement(2, "p", "q")), ""},
		{"an audit beside a transfer", concat(both, audit(3, 1, "0 -60", "1 60")), ""},
		{"a repeated request", concat(both, ops(op("a", Transfer, 5, 6, value("p"), n(1), live))), ""},
		{"unknown, and applied", concat(ops(p, q(result(history.Unknown))), ledger(2, first, second)), ""},
		{"unknown, and not applied", concat(ops(p, q(pending)), ledger(1, first)), ""},
		{"old messages were dropped", concat(both, statement(2, "q")), ""},
		{"a repeated request is applied again", ops(p, q(value("p"))), ruleExactlyOnce},
		{"an acknowledged one is lost", concat(ops(p, q()), ledger(1, first)), ruleExactlyOnce},
		{"counted twice", concat(ops(p, q()), ledger(3, first, second)), ruleExactlyOnce},
		{"a record is gone", concat(ops(q()), ledger(2, second)), ruleExactlyOnce},
		{"a failed one is there", concat(ops(p, q(result(history.No))), ledger(2, first, second)), ruleNoEffect},
		{"one number for two", ops(p, q(n(1))), ruleSerializable},
		{"a stale audit", concat(both, audit(5, 1, "0 -60", "1 60")), ruleSerializable},
		{"money appears", audit(5, 0, "0 1"), ruleSerializable},
		{"an audit of two snapshots", concat(both, audit(5, 2, "0 -60", "1 60")), ruleSerializable},
		{"overdrawn", concat(ops(p, q()), ledger(2, first, changed(second, func(e *LedgerEntry) { e.From, e.Amount = 0, 41 }))), ruleSerializable},
		{"a record without its job", concat(ops(p), ledger(1, changed(first, func(e *LedgerEntry) { e.Handled = 0 }))), ruleAtomic},
		{"a job counts twice", concat(ops(p), ledger(1, changed(first, func(e *LedgerEntry) { e.Handled = 2 }))), ruleAtomic},
		{"a message too many", concat(both, statement(3, "p", "q")), ruleAtomic},
		{"messages in another order", concat(both, statement(2, "q", "p")), ruleAtomic},
	})
}

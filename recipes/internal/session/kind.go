package session

import (
	"encoding/json"
	"net/url"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/quorate/quorate/internal/problem"
)

// A Kind is one sort of wait queue: its key prefix, its name in messages, and its grant rule.
type Kind struct {
	path        string // its part of the keys: /quorate/v1/<path>/<name>/
	Noun        string // its name in messages
	command     string // its subcommand of peer
	Rule        Rule
	HasLimitKey bool // the wait queue has a limit key, and each claim has a weight
	Yields      bool // the first claim lets a preferred one go ahead
	Gated       bool // of queues: a condition holds their items back
}

// The kinds. ../../DESIGN.md has the keys of each.
var (
	Lock      = &Kind{path: "lock", Noun: "lock", command: "lock", Rule: lockRule}
	Election  = &Kind{path: "election", Noun: "leadership", command: "election", Rule: exclusiveRule, Yields: true}
	Semaphore = &Kind{path: "sem", Noun: "semaphore", command: "semaphore", Rule: semaphoreRule, HasLimitKey: true}
	Service   = &Kind{path: "svc", Noun: "service", command: "registry", Rule: sharedRule}
	Queue     = &Kind{path: "queue", Noun: "consumer", command: "queue", Rule: sharedRule}
	Condition = &Kind{path: "cond", Noun: "consumer", command: "queue", Rule: sharedRule, Gated: true}
)

// RootPrefix returns the prefix of all wait queues of the kind.
func (k *Kind) RootPrefix() string { return Root + k.path + "/" }

// Prefix returns the prefix of one wait queue. The name is escaped, "/" included, so that one name never reaches into
// another's keys.
func (k *Kind) Prefix(name string) string { return k.RootPrefix() + url.PathEscape(name) + "/" }

// LimitKey is the key of the limit. It is under the wait queue's prefix, so that one cache has claims and limit in
// order. It is empty for kinds without a limit.
func (k *Kind) LimitKey(name string) string {
	if !k.HasLimitKey {
		return ""
	}
	return k.Prefix(name) + "limit"
}

// Command returns a peer command line for the named object, quoted for the shell.
func (k *Kind) Command(verb, name string) string {
	return "peer " + k.command + " " + verb + " " + problem.QuoteArg(name)
}

// A Rule returns how many claims at the front of a wait queue are granted. A granted claim must stay granted, whichever
// claims join behind it or leave, since a process may decide on a stale cache.
type Rule func(order []Entry, lim Limit) int

// exclusiveRule grants the claim with the lowest create revision.
func exclusiveRule(order []Entry, _ Limit) int { return min(len(order), 1) }

// sharedRule grants all claims.
func sharedRule(order []Entry, _ Limit) int { return len(order) }

// lockRule grants the first claim and, if that is shared, the shared claims directly behind it.
func lockRule(order []Entry, lim Limit) int {
	n := 0
	for n < len(order) && order[n].Value.Shared {
		n++
	}
	return max(n, exclusiveRule(order, lim))
}

// semaphoreRule grants claims in order while their weights fit the limit. A claim that does not fit blocks all behind
// it, so that none starves.
func semaphoreRule(order []Entry, lim Limit) int {
	used, taken := 0, false
	for i := range order {
		e := &order[i]
		w, alone := e.Value.EffectiveWeight(), e.Value.Limit == 0 // a foreign claim assumes that it holds alone
		excluded := taken || (alone && i > 0)
		if e.Rev > lim.Held && (excluded || w > lim.Of(e.Value)-used) {
			return i
		}
		used, taken = used+w, taken || alone
	}
	return len(order)
}

// A Limit is what SetLimit wrote for a semaphore. The zero value means that nobody has set one.
type Limit struct {
	N    int   // 0 closes it
	Held int64 // claims up to this create revision held when N was set, and keep holding
	Mod  int64 // revision of the key; 0 if there is none
}

// Of returns the limit that applies to a claim: the one that was set, else the claim's own. A
// foreign claim knows no limits and wants to hold alone.
func (l Limit) Of(v Value) int {
	if l.Mod != 0 {
		return l.N
	}
	return max(v.Limit, 1)
}

const limitVersion = 1

type limitValue struct {
	Held    int64 `json:"held"`
	Limit   int   `json:"limit"`
	Version int   `json:"v"`
}

func (l Limit) Encode() string {
	b, _ := json.Marshal(limitValue{l.Held, l.N, limitVersion}) // numbers cannot fail
	return string(b)
}

// decodeLimit treats an unreadable limit as 0: granting too little is safer than too much.
func decodeLimit(kv *mvccpb.KeyValue) Limit {
	var v limitValue
	if json.Unmarshal(kv.Value, &v) != nil {
		v = limitValue{}
	}
	return Limit{N: v.Limit, Held: v.Held, Mod: kv.ModRevision}
}

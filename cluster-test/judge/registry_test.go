package judge

import (
	"testing"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
)

func TestRegistry(t *testing.T) {
	const (
		lives = "an instance is registered while its process lives"
		final = "in the end all copies are equal, and right"
		gone  = "a dead instance is gone in time"
	)
	refused := result(history.No)
	declare := func(process, kind, id string, at, version int64, more ...func(*history.Op)) history.Op {
		return op(process, kind, at, at+1, append([]func(*history.Op){value(id), n(version)}, more...)...)
	}
	sees := func(process string, at, rev int64, ids ...string) history.Op {
		return op(process, RegistryView, at, at, n(rev), items(ids...), live)
	}
	last := func(process string, at, rev int64, ids ...string) history.Op {
		return op(process, FinalView, at, at, n(rev), items(ids...), live)
	}
	trouble := func(process, kind string, from, to int64, more ...func(*history.Op)) history.Op {
		return op("rig", Fault, from, to, append([]func(*history.Op){name(process), value(kind)}, more...)...)
	}
	led := func(o *history.Op) { o.Live = true }
	a, b := declare("a", Register, "a", 1, 1), declare("b", Register, "b", 1, 1)
	both := ops(a, b, sees("a", 10, 5, "a@1", "b@1"), sees("b", 11, 5, "a@1", "b@1"))
	succeeded := concat(both, ops(declare("b", Update, "b", 12, 2), sees("a", 15, 7, "a@1", "b@2"), declare("c", Register, "b", 16, 100), sees("a", 20, 8, "a@1", "b@100")))
	inherited := ops(a, declare("b", registeredBeforeLoss, "b", 1, 1), declare("c", Register, "b", 16, 100), sees("a", 20, 8, "a@1", "b@100"))
	runCases(t, func(h []history.Op) Verdict { return Registry(h, 3*time.Second) }, []testCase{
		{"two that stay", concat(both, ops(last("a", 90, 9, "a@1", "b@1"), last("b", 91, 9, "a@1", "b@1"))), ""},
		{"one changes what it says", concat(both, ops(declare("b", Update, "b", 20, 2), sees("a", 30, 7, "a@1", "b@2"), last("a", 90, 9, "a@1", "b@2"), last("b", 91, 9, "a@1", "b@2"))), ""},
		{"one closes", concat(both, ops(declare("b", Deregister, "b", 20, 1), sees("a", 30, 7, "a@1"), last("a", 90, 9, "a@1"), last("b", 91, 9, "a@1"))), ""},
		{"two copies of one revision differ", concat(both, ops(sees("c", 12, 5, "a@1"))), "all copies of one revision are equal"},
		{"a copy goes back", concat(both, ops(sees("a", 20, 7, "a@1", "b@1"), sees("a", 30, 6, "a@1", "b@1"))), "a copy never goes back"},
		{"a copy is emptied by trouble", concat(both, ops(trouble("a", "isolate", 12, 20), trouble("b", "isolate", 12, 20), sees("a", 21, 7))), "no copy is empty while instances live"},
		{"one is gone since its renewals failed", concat(both, ops(op("b", Slow, 12, 20), sees("a", 21, 7, "a@1"))), lives},
		{"the same on a busy host", OnRealHost(concat(both, ops(op("b", Slow, 12, 20), sees("a", 21, 7, "a@1")))), ""},
		{"one is gone while it lives", concat(both, ops(sees("a", 20, 7, "a@1"))), lives},
		{"one is gone while another is in trouble", concat(both, ops(trouble("a", "pause", 12, 19), sees("a", 20, 7, "a@1"))), lives},
		{"one is gone, and was in trouble", concat(both, ops(trouble("b", "pause", 12, 19), sees("a", 20, 7, "a@1"))), ""},
		{"one is gone by a trouble between two", concat(both, ops(trouble("a", "cut one way", 12, 19, items("b")), sees("a", 20, 7, "a@1"))), ""},
		{"one is gone, comes back, and closes", concat(both, ops(trouble("b", "pause", 12, 19), sees("a", 20, 7, "a@1"), sees("a", 30, 8, "a@1", "b@1"), declare("b", Deregister, "b", 40, 1))), ""},
		{"one is gone long after its process", concat(both, ops(trouble("b", "kill", 12, 13), sees("a", 3000, 6, "a@1", "b@1"), trouble("a", "isolate leader", 3100, 4000, led), sees("a", 12000, 7, "a@1"))), ""},
		{"one is gone long after a pause of its process", concat(both, ops(trouble("b", "pause", 12, 13), sees("a", 10500, 6, "a@1", "b@1"), sees("a", 12000, 7, "a@1"))), lives},
		{"one was in trouble, and a copy that lags shows it later", concat(both, ops(trouble("b", "pause", 12, 19), sees("a", 20, 7, "a@1"), sees("c", 20000, 6, "a@1", "b@1"))), ""},
		{"one is gone without trouble, and a copy that lags shows it later", concat(both, ops(sees("a", 20, 7, "a@1"), sees("c", 20000, 6, "a@1", "b@1"))), lives},
		{"one is gone before it closes", concat(both, ops(sees("a", 20, 7, "a@1"), declare("b", Deregister, "b", 30, 1))), lives},
		{"one is closed and comes back", concat(both, ops(declare("b", Deregister, "b", 12, 1), sees("a", 20, 7, "a@1"), sees("a", 30, 8, "a@1", "b@1"))), "who was closed never comes back"},
		{"one comes back while it is closed", concat(both, ops(op("b", Deregister, 12, 40, value("b")), sees("a", 20, 7, "a@1"), sees("a", 30, 8, "a@1", "b@1"))), "who was closed never comes back"},
		{"one loses its lease while it is closed", concat(both, ops(trouble("b", "pause", 11, 19), op("b", Deregister, 12, 40, value("b")), sees("a", 20, 7, "a@1"), sees("a", 30, 8, "a@1", "b@1"))), ""},
		{"one loses its lease, and is back after it was closed", concat(both, ops(trouble("b", "pause", 11, 19), op("b", Deregister, 12, 25, value("b")), sees("a", 20, 7, "a@1"),
			sees("a", 30, 8, "a@1", "b@1"))), "who was closed never comes back"},
		{"an old version comes back", concat(both, ops(declare("b", Update, "b", 12, 2), sees("a", 20, 7, "a@1", "b@2"), sees("a", 30, 8, "a@1", "b@1"))), "an old version never comes back"},
		{"an old version comes back after it was gone", concat(both, ops(declare("b", Update, "b", 12, 2), sees("a", 20, 7, "a@1", "b@2"), trouble("b", "pause", 21, 29),
			sees("a", 30, 8, "a@1"), sees("a", 40, 9, "a@1", "b@1"))), "an old version never comes back"},
		{"an older registration shows when the newer one dies", concat(succeeded, ops(trouble("c", "kill", 21, 29), sees("a", 30, 9, "a@1", "b@2"))), ""},
		{"a version from before the first registration", concat(both, ops(trouble("b", "pause", 21, 29), sees("a", 40, 9, "a@1", "b@0"))), "an old version never comes back"},
		{"one from before a loss shows when the newer one dies", concat(inherited, ops(trouble("c", "kill", 21, 29), sees("a", 30, 9, "a@1", "b@2"))), ""},
		{"one from before a loss shows without a cause", concat(inherited, ops(sees("a", 30, 9, "a@1", "b@2"))), "an old version never comes back"},
		{"an older registration shows without a cause", concat(succeeded, ops(sees("a", 30, 9, "a@1", "b@2"))), "an old version never comes back"},
		{"an older registration shows with an old version", concat(succeeded, ops(trouble("c", "kill", 21, 29), sees("a", 30, 9, "a@1", "b@1"))), "an old version never comes back"},
		{"a dead one is gone in time", concat(both, ops(trouble("b", "kill", 20, 9000), sees("a", 4000, 7, "a@1", "b@1"), sees("a", 5000, 8, "a@1"))), ""},
		{"a dead one stays", concat(both, ops(trouble("b", "kill", 20, 9000), sees("a", 5000, 7, "a@1", "b@1"))), gone},
		{"a copy is empty after a power cut", concat(both, ops(trouble("a", "power cut", 12, 20, items("b", "c"), led), sees("a", 21, 7))), ""},
		{"a dead one that led raft may stay longer", concat(both, ops(trouble("b", "kill leader", 20, 9000, led), sees("a", 5000, 7, "a@1", "b@1"))), ""},
		{"a dead one that led raft stays", concat(both, ops(trouble("b", "kill leader", 20, 9000, led), sees("a", 9000, 7, "a@1", "b@1"))), gone},
		{"one is missing in the end", concat(both, ops(trouble("b", "pause", 12, 19), last("a", 90, 9, "a@1"), last("b", 91, 9, "a@1"))), final},
		{"an old version in the end", concat(both, ops(declare("b", Update, "b", 12, 2), last("a", 90, 9, "a@1", "b@1"), last("b", 91, 9, "a@1", "b@1"))), final},
		{"one that was refused is there in the end", ops(a, declare("b", Register, "b", 1, 1, refused), last("a", 90, 9, "a@1", "b@1"), last("b", 91, 9, "a@1", "b@1")), final},
	})
}

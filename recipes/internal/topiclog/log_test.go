package topiclog

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

func all(l Log, s Start) (ms []Message) {
	for c, n := l.Seek(s), -1; n < len(ms); {
		n = len(ms)
		ms, _ = c.Next(l, ms)
	}
	return ms
}

// Applying events yields the same log as a reload, and does not modify earlier states.
func TestEventsAndState(t *testing.T) {
	for seed := range uint64(50) {
		rng := rand.New(rand.NewPCG(seed, 0))
		store := map[string]*mvccpb.KeyValue{}
		l := New(nil, 0, time.Unix(1, 0))
		for rev := int64(1); rev < 40; rev++ {
			var events []*clientv3.Event
			put := func(key, value string) {
				kv := &mvccpb.KeyValue{Key: []byte(key), Value: []byte(value), CreateRevision: rev, ModRevision: rev}
				if was := store[key]; was != nil {
					kv.CreateRevision = was.CreateRevision
				}
				store[key], events = kv, append(events, &clientv3.Event{Kv: kv})
			}
			for range rng.IntN(4) {
				put(fmt.Sprint("m", rng.Uint64()), Encode(time.UnixMilli(rev), slices.Repeat([]Entry{{Path: "a b/ä", Value: []byte("1")}}, 1+rng.IntN(3))...))
			}
			cut := l.Cut
			for i, b := range l.Batches {
				if i < rng.IntN(3) || rng.IntN(50) == 0 { // the latter by hand
					cut.Count += int64(b.N)
					delete(store, b.Key)
					events = append(events, &clientv3.Event{Type: mvccpb.Event_DELETE, Kv: &mvccpb.KeyValue{Key: []byte(b.Key), ModRevision: rev}})
				} else if rng.IntN(50) == 0 {
					put(b.Key, string(store[b.Key].Value))
				}
			}
			put(CutKey, cut.Encode())
			before, wantBefore := l, fmt.Sprint(all(l, Start{}))
			l.Apply(events, 0, time.UnixMilli(rev))
			var kvs []*mvccpb.KeyValue
			for _, key := range slices.Sorted(maps.Keys(store)) {
				kvs = append(kvs, store[key])
			}
			ms, reloaded := all(l, Start{}), New(kvs, 0, time.Unix(1, 0))
			if got, want := fmt.Sprint(ms, l.Bytes()), fmt.Sprint(all(reloaded, Start{}), reloaded.Bytes()); got != want {
				t.Fatalf("seed %d, revision %d:\nby events %s\nreloaded  %s", seed, rev, got, want)
			}
			if fmt.Sprint(all(before, Start{})) != wantBefore {
				t.Fatalf("seed %d, revision %d: an earlier state has changed", seed, rev)
			}
			for i, m := range ms {
				if m.Number != cut.Count+int64(i)+1 || m.Missed != 0 || m.Path != "a b/ä" || l.CountAfter(m.Position) != len(ms)-i-1 {
					t.Fatalf("seed %d: message %d is %+v, with %d behind it", seed, i, m, l.CountAfter(m.Position))
				}
			}
		}
	}
}

func TestExcess(t *testing.T) {
	var kvs []*mvccpb.KeyValue
	for i := range int64(4) { // two messages and 25 bytes each, at 1, 2, 3 and 4 s
		kvs = append(kvs, &mvccpb.KeyValue{
			Key:            []byte(fmt.Sprint("m", i)),
			CreateRevision: i + 1,
			Value:          []byte(Encode(time.Unix(i+1, 0), Entry{Value: []byte("123")}, Entry{Value: []byte("456")})),
		})
	}
	for limits, want := range map[Limits]int{
		{}: 0, {Bound: 8}: 0, {Bound: 7}: 0, {Bound: 6}: 1, {Bound: 1}: 3, {Bytes: 51}: 1, {Bytes: 50}: 2,
		{Keep: 8}: 2, {Keep: 6}: 4,
	} {
		if got := New(kvs, 0, time.Unix(5, 0)).Excess(limits.Or(Defaults()), time.Unix(10, 0)); got != want {
			t.Errorf("%+v: drops %d batches, want %d", limits, got, want)
		}
	}
}

func TestMatches(t *testing.T) {
	paths := []string{"", "web", "web/a", "web/a/errors", "web/a/errors/x", "webs/a"}
	for pattern, want := range map[string]string{
		"": "111111", "web": "010000", "web/": "001110", "web/+/errors": "000100", "+": "010000", "+/a": "001001",
		"+/": "001111",
	} {
		if why := CheckPattern(pattern); why != "" {
			t.Errorf("%q: %s", pattern, why)
		}
		for i, path := range paths {
			if got := Matches(pattern, path); got != (want[i] == '1') {
				t.Errorf("Matches(%q, %q) = %v", pattern, path, got)
			}
		}
	}
	for _, text := range []string{"/", "/web", "web//a", "web/#", "web/*", "web/ a"} {
		if CheckPattern(text) == "" || CheckPath(text) == "" {
			t.Errorf("%q is not rejected", text)
		}
	}
}

func FuzzFormats(f *testing.F) {
	for _, s := range []string{
		"",
		"0000000000a3f4.m0000000000a3f2-9c01b5e2d477-0000000007.017",
		"..",
		"a3f4.m.1",
		"with space/ä%2F\n/*",
		"\xff",
		`{"v":1,"id":"x"}`,
	} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		if p, ok := ParseID(s); ok && p.ID() != s {
			t.Errorf("the ID %q is read as %q", s, p.ID())
		}
		_, _ = DecodeCheckpoint([]byte(s))
		l := New([]*mvccpb.KeyValue{
			{Key: []byte("m1"), CreateRevision: 1, Value: []byte(Encode(time.Now(), Entry{Path: s, Value: []byte(`"a b"`)}))},
			{Key: []byte("m2"), CreateRevision: 2, Value: []byte(s)},
		}, 0, time.Now())
		if m := all(l, Start{})[0]; m.Path != s || string(m.Value) != `"a b"` {
			t.Errorf("the path %q is read as %q, with %s", s, m.Path, m.Value)
		}
	})
}

package backlog

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/recipes/internal/session"
)

// A state change preserves the fields of a newer build, and an item with a newer state is ignored.
func TestItemOfOtherVersions(t *testing.T) {
	const rest = "{\"color\":\"red\",\"priority\":7}\nany\nthing\x00"
	if got := WithState([]byte(`{"v":1}`+"\n"+rest), State{Version: 1, Owner: "x"}); got != `{"v":1,"owner":"x"}`+"\n"+rest {
		t.Errorf("got %q", got)
	}
	for _, v := range []string{"", "{}", `{"v":1}`, `{"v":2}` + "\n{}\n1", `{"v":1}` + "\n[]\n1", "x\ny\nz"} {
		if _, _, _, ok := Decode([]byte(v)); ok {
			t.Errorf("%q was taken for an item", v)
		}
	}
}

// A wrong clock never changes a delay by more than its own length.
func TestRemainingDelay(t *testing.T) {
	s := State{Delay: 1000}
	for waited, want := range map[time.Duration]time.Duration{
		0:                      time.Second,
		300 * time.Millisecond: 700 * time.Millisecond,
		time.Hour:              0,
		-time.Hour:             time.Second,
	} {
		if got := s.remainingDelay(waited); got != want {
			t.Errorf("after %v: %v, want %v", waited, got, want)
		}
	}
}

func TestClassify(t *testing.T) {
	o := RetryPolicy{MaxAttempts: 3, Backoff: time.Second}
	bad := errors.New("bad")
	for _, tc := range []struct {
		err     error
		attempt int
		stopped bool
		want    Verdict
	}{
		{nil, 9, true, Verdict{Action: Done}},
		{bad, 1, false, Verdict{Action: Retry, Delay: time.Second, Why: "bad"}},
		{bad, 2, false, Verdict{Action: Retry, Delay: 2 * time.Second, Why: "bad"}},
		{bad, 3, false, Verdict{Action: Dead, Why: "bad"}},
		{bad, 3, true, Verdict{Action: Retry, Uncounted: true}},
		{RetryAfter(time.Minute), 9, true, Verdict{Action: Retry, Delay: time.Minute, Uncounted: true}},
		{fmt.Errorf("x: %w", Reject("never")), 1, true, Verdict{Action: Dead, Why: "x: never"}},
		{errors.New(strings.Repeat("ü", 400)), 1, false, Verdict{Action: Retry, Delay: time.Second, Why: strings.Repeat("ü", 250)}},
		{errors.New("x" + strings.Repeat("ü", 400)), 1, false, Verdict{Action: Retry, Delay: time.Second, Why: "x" + strings.Repeat("ü", 249)}},
	} {
		if got := Classify(tc.err, tc.attempt, tc.stopped, o); got != tc.want {
			t.Errorf("%v, attempt %d, stopped %v: %+v, want %+v", tc.err, tc.attempt, tc.stopped, got, tc.want)
		}
	}
	if d := backoff(1000, o); d != maxBackoff {
		t.Errorf("after 1000 attempts: %v", d)
	}
	if d := backoff(5, RetryPolicy{Backoff: time.Hour}); d != time.Hour {
		t.Errorf("from an hour: %v", d)
	}
}

// storeModel is a naive model of a queue's keys on the server.
type storeModel struct {
	r    *rand.Rand
	kvs  map[string]*mvccpb.KeyValue
	rev  int64
	next int
	gone map[string]bool // consumers that were there once
}

// change applies one revision of random changes, and returns its events.
func (s *storeModel) change() (es []*clientv3.Event) {
	s.rev++
	touched := map[string]bool{}
	put := func(key, value string) {
		kv := &mvccpb.KeyValue{Key: []byte(key), Value: []byte(value), CreateRevision: s.rev, ModRevision: s.rev}
		if old := s.kvs[key]; old != nil {
			kv.CreateRevision = old.CreateRevision
		}
		if !touched[key] {
			touched[key], s.kvs[key] = true, kv
			es = append(es, &clientv3.Event{Type: mvccpb.Event_PUT, Kv: kv})
		}
	}
	del := func(key string) {
		if s.kvs[key] != nil && !touched[key] {
			touched[key] = true
			delete(s.kvs, key)
			es = append(es, &clientv3.Event{Type: mvccpb.Event_DELETE, Kv: &mvccpb.KeyValue{Key: []byte(key), ModRevision: s.rev}})
		}
	}
	some := func(prefix string) string {
		var ks []string
		for k := range s.kvs {
			if strings.HasPrefix(k, prefix) {
				ks = append(ks, k)
			}
		}
		slices.Sort(ks)
		if len(ks) == 0 {
			return "none"
		}
		return ks[s.r.IntN(len(ks))]
	}
	for range 1 + s.r.IntN(4) {
		switch s.r.IntN(9) {
		case 0, 1, 2:
			s.next++
			l := Label{Priority: s.r.IntN(3), Key: []session.Text{"", "", "a", "b"}[s.r.IntN(4)]}
			// IDs of one revision come in any order
			put(fmt.Sprintf("i/%d-%d", s.r.IntN(10), s.next), string(Encode(State{Version: 1}, l, []byte("1"))))
		case 3:
			s.next++
			put(fmt.Sprintf("c/%d", s.next), "")
		case 4:
			if c := some("c/"); !touched[c] && s.r.IntN(2) == 0 {
				del(c)
				s.gone[c] = true
			}
		case 5, 6:
			i, c := some("i/"), some("c/")
			if kv := s.kvs[i]; kv != nil && !touched[c] && c != "none" {
				st, _, _, _ := Decode(kv.Value)
				put(i, WithState(kv.Value, State{Version: 1, Owner: c[2:], Attempt: st.Attempt + 1}))
			}
		default:
			if i := some("i/"); s.r.IntN(2) == 0 {
				del(i)
			} else if kv := s.kvs[i]; kv != nil {
				put(i, WithState(kv.Value, State{Version: 1, Delay: int64(s.r.IntN(50))}))
			}
		}
	}
	return es
}

// free returns the deliverable items in order, by brute force.
func (s *storeModel) free(due map[string]session.Instant, now session.Instant) (ids []string) {
	items := map[string]*Item{}
	for k, kv := range s.kvs {
		if id, ok := strings.CutPrefix(k, "i/"); ok {
			st, l, _, _ := Decode(kv.Value)
			items[id] = &Item{Ref: id, Rev: kv.CreateRevision, Owner: st.Owner, priority: l.Priority, orderKey: l.orderKey()}
		}
	}
	var free []*Item
	for id, it := range items {
		ok := s.kvs["c/"+it.Owner] == nil && due[id] <= now
		for _, o := range items {
			ok = ok && (it.orderKey == "" || o.orderKey != it.orderKey || compareAge(it, o) <= 0)
		}
		if ok {
			free = append(free, it)
		}
	}
	slices.SortFunc(free, func(a, b *Item) int {
		if deliveredBefore(a, b) {
			return -1
		}
		return 1
	})
	for _, it := range free {
		ids = append(ids, it.Ref)
	}
	return ids
}

// The backlog agrees with a naive model, through events and snapshots, and never offers a taken item.
func TestBacklogModel(t *testing.T) {
	for seed := range uint64(20) {
		s := &storeModel{r: rand.New(rand.NewPCG(seed, 0)), kvs: map[string]*mvccpb.KeyValue{}, gone: map[string]bool{}}
		b := New(false)
		due := map[string]session.Instant{}
		for now := session.Instant(1); now < 100; now++ {
			missed := s.r.IntN(10) == 0 // these events are only in the next snapshot
			for range 1 + s.r.IntN(3) {
				es := s.change()
				for _, e := range es {
					if id, ok := strings.CutPrefix(string(e.Kv.Key), "i/"); ok && e.Type == mvccpb.Event_PUT {
						st, _, _, _ := Decode(e.Kv.Value)
						due[id] = now + session.Instant(time.Duration(st.Delay)*time.Millisecond)
					}
				}
				if !missed && len(es) > 0 {
					b.Apply(es, 0, now)
				}
			}
			if missed {
				kvs := slices.Collect(func(yield func(*mvccpb.KeyValue) bool) {
					for _, kv := range s.kvs {
						if !yield(kv) {
							return
						}
					}
				})
				slices.SortFunc(kvs, func(a, b *mvccpb.KeyValue) int { return strings.Compare(string(a.Key), string(b.Key)) })
				b.Reset(kvs, 0, now, time.UnixMilli(0))
			}
			me := NewShare("me")
			items, _ := b.Choose(me, 1000, now, 0)
			var got []string
			for _, it := range items {
				got = append(got, it.Ref)
			}
			if want := s.free(due, now); !slices.Equal(got, want) {
				t.Fatalf("seed %d, at %d: offered %v, want %v", seed, now, got, want)
			}
			b.AbortRequest(me, items, now)
			total := 0
			for _, n := range b.Count {
				total += n
			}
			if total != len(b.Items) || me.Requested != 0 {
				t.Fatalf("seed %d, at %d: %d items, counted %v; %d asked for", seed, now, len(b.Items), b.Count, me.Requested)
			}
		}
	}
}

// Concurrent consumers choose different items while each finds its share, and no item is deferred for long.
func TestConsumersChooseDisjointItems(t *testing.T) {
	b := New(false)
	var es []*clientv3.Event
	add := func(key, value string, rev int64) {
		es = append(es, &clientv3.Event{Type: mvccpb.Event_PUT, Kv: &mvccpb.KeyValue{
			Key:            []byte(key),
			Value:          []byte(value),
			CreateRevision: rev,
			ModRevision:    rev,
		}})
	}
	shares := map[string]int{}
	for i := range 5 {
		id := fmt.Sprintf("694d8a1b2c3d4e5%x.%d", i, i)
		shares[id] = 0
		add("c/"+id, "", int64(i+1))
	}
	for i := range 2000 {
		add(fmt.Sprintf("i/%d", i), string(Encode(State{Version: 1}, Label{}, []byte("1"))), int64(i+10))
	}
	b.Apply(es, 0, 1)
	taken := map[string]string{}
	for id := range shares {
		items, _ := b.Choose(NewShare(id), 100, 1, StealDelay)
		if len(items) != 100 {
			t.Errorf("%s found %d items of 2000", id, len(items))
		}
		for _, it := range items {
			if o := taken[it.Ref]; o != "" {
				t.Errorf("%s was chosen by both %s and %s", it.Ref, o, id)
			}
			taken[it.Ref] = id
		}
	}
	for _, it := range b.Items {
		if it.Status == Requested {
			b.unindex(it)
			b.index(it, 1)
		}
	}
	alone := NewShare("694d8a1b2c3d4e50.0")
	items, _ := b.Choose(alone, 2000, session.Instant(StealDelay)+1, StealDelay)
	if its2, _ := b.Choose(alone, 2000, session.Instant(2*StealDelay)+1, StealDelay); len(items)+len(its2) != 2000 {
		t.Errorf("after a moment one consumer finds %d and %d of 2000 items", len(items), len(its2))
	}
}

// The fast path decodes as encoding/json does.
func TestItemStates(t *testing.T) {
	for _, line := range []string{
		`{"v":1,"owner":"1f.1","attempt":1}`, `{"v":1,"owner":"1f.1","attempt":12}`, `{"v":1,"owner":"1f.1","attempt":1,"slot":3}`,
		`{"v":1,"owner":"a\"b","attempt":1}`, `{"v":1,"owner":"a\u0041","attempt":1}`,
		`{"v":1,"owner":"1f.1","attempt":1}}`, `{"v":1,"owner":"1f.1","attempt":x}`,
		`{"v":1,"owner":"1f.1","attempt":1} `,
		`{"v":1,"owner":"1f.1"}`,
		`{"v":1}`,
		`{"v":2,"owner":"1f.1","attempt":1}`,
		`{"v":1,"owner":"","attempt":}`,
		`{"v":1,"owner":"x","attempt":1,"attempt":2}`,
		`{"v":1,"owner":"1f.1","attempt":1,"taken":5,"patience":60}`, `{"v":1,"owner":"1f.1","attempt":1,"taken":5,"slot":3,"patience":60}`,
		`{"v":1,"owner":"1f.1","attempt":1,"patience":60,"taken":5}`, `{"v":1,"owner":"1f.1","attempt":1,"patience":9999999999}`,
		`{"v":1,"delay":7,"at":5}`, `{"v":1,"delay":7}`, `{"v":1,"delay":7,"at":5,"slot":3}`, `{"v":1,"delay":7,"slot":3,"at":5}`,
		`{"v":1,"delay":7,"at":5`, `{"v":1,"delay":7,"at":5}}`, `{"v":1,"delay":,"at":5}`, `{"v":1,"delay":7,"at":}`,
	} {
		var want State
		ok := json.Unmarshal([]byte(line), &want) == nil && want.Version == 1
		if got, gotOK := readState([]byte(line)); gotOK != ok || (ok && got != want) {
			t.Errorf("%s: %+v, %v; want %+v, %v", line, got, gotOK, want, ok)
		}
	}
}

func TestItemFastPathsMatchJSON(t *testing.T) {
	for _, s := range []State{
		{Version: 1},
		{Version: 1, Owner: "1f.1", Attempt: 12},
		{Version: 1, Owner: "1f.1"},
		{Version: 1, Attempt: 2},
		{Version: 1, Owner: `a"\`, Attempt: 1},
		{Version: 1, Owner: "1f.1", Attempt: 2, Why: "w"},
		{Version: 1, At: 5, Delay: 7, Slot: 3},
		{Version: 1, At: 5, Delay: 7},
		{Version: 1, At: 5},
	} {
		for _, l := range []Label{
			{}, {Since: 1766400000000}, {Since: -1}, {Since: 5, Priority: -1}, {Since: 5, ID: "i"},
			{Since: 5, Key: "k"}, {Since: 5, Strict: true}, {Since: 5, Large: true},
		} {
			long := string(jsonLine(s)) + "\n" + string(jsonLine(l)) + "\n[1,\n2]"
			if v := string(Encode(s, l, []byte("[1,\n2]"))); v != long {
				t.Errorf("%q, want %q", v, long)
			}
			if v := WithState([]byte("{}\n"+long[strings.Index(long, "\n")+1:]), s); v != long {
				t.Errorf("%q, want %q", v, long)
			}
			if gs, gl, payload, ok := Decode([]byte(long)); !ok || gs != s || gl != l || string(payload) != "[1,\n2]" {
				t.Errorf("%q was read as %+v %+v %s, %v", long, gs, gl, payload, ok)
			}
		}
	}
	for _, no := range []string{`{"since":}`, `{"since":5`, `{"since":5}}`, `{"since":5x}`, `{"since":5},`} {
		if _, _, _, ok := Decode([]byte("{\"v\":1}\n" + no + "\n1")); ok {
			t.Errorf("%q was read", no)
		}
	}
}

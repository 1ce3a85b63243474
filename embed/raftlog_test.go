package embed_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/testenv"
)

// Large values do not pile up in memory, and a member that was away still gets them all.
func TestLogInMemory(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	const most, size, writes = 1 << 20, 64 << 10, 400
	configs := map[string]embed.Config{}
	ms := startCluster(t, 3, func(c *embed.Config) { configs[c.Name] = *c })
	l := leader(t, ms)
	away, other := without(ms, l)[0], without(ms, l)[1]
	var name string
	for _, x := range l.Members() {
		if x.ID == away.Status().ID {
			name = x.Name
		}
	}
	stop(t, away)
	l.BoundLog(most)
	other.BoundLog(most)
	for i := range writes {
		if _, err := l.Client().Put(t.Context(), fmt.Sprint("k", i%40), strings.Repeat("x", size)); err != nil {
			t.Fatal(err)
		}
	}
	if l.LogSize() < most {
		t.Errorf("%d bytes stay, want at least %d", l.LogSize(), most)
	}
	eventually(t, "what is old is gone from memory", func() bool { return l.LogSize() < most+101*size }) // etcd's snapshots are 100 entries apart

	away = start(t, configs[name])
	waitFor(t, "ready", away.Ready())
	got, err := away.Client().Get(t.Context(), "k39")
	if err != nil || len(got.Kvs) != 1 || got.Kvs[0].Version != writes/40 {
		t.Errorf("who was away has %+v, %v", got, err)
	}
	stop(t, l) // and one of the others can lead
	leader(t, []*embed.Member{away, other})
}

package address

import (
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/internal/wait"
)

// newWitness returns the witness of the entry "other", in a cluster whose RPC port is 4781.
func newWitness(id string, resolve func(context.Context, string) ([]netip.Addr, error), nodeAt func(context.Context, netip.AddrPort) string) *Witness {
	list, _ := bootstrap.ParseJoin([]string{"own", "other"}, bootstrap.BasePort)
	names := NewNames(bootstrap.OwnAddr{}, bootstrap.Search{Names: list.Names, Resolve: resolve}, list.Is(bootstrap.BasePort, "other"))
	return &Witness{ID: id, Names: names, RPCPort: func(string) uint16 { return 4781 }, NodeAt: nodeAt}
}

func resolveToFirst(context.Context, string) ([]netip.Addr, error) { return addrSet("a"), nil }

func TestWitnessBelievesOnlyTheNode(t *testing.T) {
	w := newWitness("w", resolveToFirst, func(_ context.Context, at netip.AddrPort) string {
		return map[string]string{"10.0.0.1:4781": "node", "10.1.0.1:4781": "another", "127.0.0.1:4781": "node"}[at.String()]
	})
	got := w.Respond(t.Context(), []byte(`{"node":"node","current":"10.2.0.1","candidates":["10.0.0.1","10.1.0.1","10.2.0.1","127.0.0.1"]}`))
	if want := `{"witness":"w","named":["10.0.0.1"],"reached":["10.0.0.1"]}`; string(got) != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestWitnessLimitsItsWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var lookups, probes, answers atomic.Int32
		w := newWitness("w",
			func(context.Context, string) ([]netip.Addr, error) { lookups.Add(1); return addrSet("a"), nil },
			func(ctx context.Context, _ netip.AddrPort) string { probes.Add(1); <-ctx.Done(); return "" })
		text, _ := json.Marshal(question{Node: "node", Candidates: slices.Repeat(threeAddrs, 100)})
		for round := int32(1); round <= 2; round++ {
			var callers sync.WaitGroup
			for range 100 {
				callers.Go(func() { answers.Add(int32(count(w.Respond(t.Context(), text) != nil))) })
			}
			callers.Wait()
			got := fmt.Sprint(answers.Load(), probes.Load(), lookups.Load())
			if want := fmt.Sprint(round*maxQuestions, round*maxQuestions*maxCandidates, round*2); got != want {
				t.Errorf("answers, probes and lookups: %s, want %s", got, want)
			}
			time.Sleep(lookupTTL)
		}
	})
}

// A dead first name server makes each lookup take longer than a question may.
func TestWitnessWithSlowDNS(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWitness("w", func(ctx context.Context, _ string) ([]netip.Addr, error) {
			wait.Sleep(ctx, 5*time.Second)
			return addrSet("a"), ctx.Err()
		}, nil)
		s := Survey{Advertiser: &Advertiser{Names: w.Names}, Witnesses: func() (Witnesses, bool) { return Witnesses{}, false }}
		for _, want := range []string{"10.2.0.1", "10.0.0.1"} {
			var r report
			err := json.Unmarshal(w.Respond(t.Context(), []byte(`{"node":"node","current":"10.2.0.1"}`)), &r)
			if err != nil || fmt.Sprint(r.Named) != "["+want+"]" {
				t.Errorf("it names %v, want %s: %v", r.Named, want, err)
			}
			s.poll(t.Context(), time.Now())
		}
	})
}

func FuzzWitness(f *testing.F) {
	for _, text := range []string{``, `{}`, `{"node":"n","candidates":["","::1","fe80::1%eth0","10.0.0.1"]}`, `{"node":"n","candidates":["10.0.0.1:22"]}`} {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		w := newWitness("w", resolveToFirst, func(_ context.Context, at netip.AddrPort) string {
			if at.Port() != 4781 || !at.Addr().IsGlobalUnicast() {
				t.Errorf("it connects to %v", at)
			}
			return ""
		})
		var r report
		if answer := w.Respond(t.Context(), text); answer != nil && (json.Unmarshal(answer, &r) != nil || len(r.Reached) > 0) {
			t.Errorf("it answers %s", answer)
		}
	})
}

package recipes_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// collector begins a process that works on its share of twelve keys.
func collector(v *nodetest.VirtualNode, d *assignmentLog, in recipes.Instance) *nodetest.Process {
	p := v.Process(in.ID, recipes.Options{TTL: 3 * time.Second})
	in.Service, in.Addr = "collectors", recipes.NoAddr
	var keys []string
	for i := range 12 {
		keys = append(keys, fmt.Sprint("/logs/web/box", i))
	}
	go func() {
		me, err := p.Recipes().Register(p.Context(), in)
		if err != nil {
			return // it has crashed
		}
		me.RunAssigned(p.Context(), slices.Values(keys), func(ctx context.Context, key string, _ *recipes.Held) error {
			end := d.begin(in.ID, key)
			<-ctx.Done()
			time.Sleep(20 * time.Millisecond)
			end()
			return nil
		})
	}()
	return p
}

// shares accepts how many keys the instances have, in ascending order.
func shares(want ...int) func(map[string]string) bool {
	return func(now map[string]string) bool {
		n := map[string]int{}
		for _, who := range now {
			n[who]++
		}
		return slices.Equal(slices.Sorted(maps.Values(n)), want)
	}
}

// Instances join, leave and crash. The final shares differ by at most one key, and no key ever has two owners.
func TestEvenShares(t *testing.T) {
	testenv.Long(t)
	nodetest.Virtual(t, 10, func(t *testing.T, v *nodetest.VirtualNode) {
		d := newAssignmentLog(t)
		name := func(letter string) recipes.Instance {
			return recipes.Instance{ID: fmt.Sprint(letter, v.Seed()), EvenShares: true}
		}
		a := collector(v, d, name("a"))
		collector(v, d, name("b"))
		collector(v, d, name("c"))
		d.until("three share twelve", shares(4, 4, 4))
		collector(v, d, name("d"))
		d.until("four share twelve", shares(3, 3, 3, 3))
		a.Crash()
		d.until("three again", shares(4, 4, 4))
		heavy := name("e")
		heavy.Weight = 3
		collector(v, d, heavy)
		d.until("one counts for three", shares(2, 2, 2, 6))
	})
}

// While an older instance is present, all use its rule, so every key has one owner. Afterwards the shares are even.
func TestEvenSharesMixedVersions(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		d := newAssignmentLog(t)
		ids := []string{"old", "x", "y"}
		old := collector(v, d, recipes.Instance{ID: "old"})
		for _, id := range ids[1:] {
			collector(v, d, recipes.Instance{ID: id, EvenShares: true})
		}
		s := v.Recipes().Service("collectors")
		d.until("as before", func(now map[string]string) bool {
			for key, who := range now {
				if in, err := s.Assign(key); err != nil || in.ID != who {
					return false
				}
			}
			return len(now) == 12 && !shares(4, 4, 4)(now)
		})
		old.Crash()
		d.until("even without it", shares(6, 6))
	})
}

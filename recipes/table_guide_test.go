//go:build full

package recipes_test

// docs/tables.md prints these functions and the first test.

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// appendEntry adds an entry to a log, and keeps the newest 1,000.
func appendEntry(ctx context.Context, src recipes.Source, text string) error {
	entries, counts := recipes.NewTable[string](src, "log"), recipes.NewTable[int](src, "counts")
	return recipes.Transact(ctx, src, func(tx *recipes.Tx) error {
		n, _, err := counts.Get(tx, "log")
		counts.Put(tx, "log", n+1)
		entries.Create(tx, fmt.Sprintf("%012d", n), text)
		entries.Delete(tx, fmt.Sprintf("%012d", n-1000))
		return err
	})
}

// A Switch is a row with a list.
type Switch struct{ Ports []Port }

// A Port keeps the fields of a newer build when this one changes it, because it has an ID.
type Port struct {
	ID int // from 1, and never passed to another port
	On bool
}

// A Room has both fields in steps 1 to 3.
type Room struct{ Name, Title string }

// SetTitle writes both fields, so that every running build sees the edit. New rows need it too.
func (r *Room) SetTitle(title string) { r.Name, r.Title = title, title }

// copyNames is step 2. It also overwrites a Title that is set, since an old build may have changed Name afterwards.
func copyNames(ctx context.Context, src recipes.Source) error {
	return migrateRows(ctx, src, recipes.NewTable[Room](src, "rooms"), func(r Room) Room {
		r.SetTitle(r.Name)
		return r
	})
}

// migrateRows applies change to each row. It can be repeated after a crash, if change is idempotent.
func migrateRows[T any](ctx context.Context, src recipes.Source, table *recipes.Table[T], change func(T) T) error {
	for after := ""; ; {
		page, err := recipes.TransactValue(ctx, src, func(tx *recipes.Tx) ([]recipes.Row[T], error) {
			page, err := table.List(tx, recipes.ListOptions{After: after, Max: 25})
			for _, r := range page {
				table.Put(tx, r.Key, change(r.Value), recipes.RowOptions{KeepTTL: true})
			}
			return page, err
		})
		if len(page) == 0 {
			return err
		}
		after = page[len(page)-1].Key
	}
}

func TestSignUpSurvivesLostResponses(t *testing.T) {
	nodetest.Virtual(t, 3, func(t *testing.T, v *nodetest.VirtualNode) {
		box1 := v.Process("box1")
		box1.Faults(nodetest.Faults{Unknown: 0.5})
		for i := range 10 {
			if _, err := signUp(box1.Context(), box1, fmt.Sprint(i, "@example.org")); err != nil {
				t.Fatal(err)
			}
		}
		box1.Crash()

		jobs, err := recipes.NewQueue[string](v, "welcome").Info(t.Context())
		if err != nil || jobs.Ready != 10 {
			t.Errorf("got %d jobs and %v, want 10", jobs.Ready, err)
		}
	})
}

func TestTableGuide(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		table := recipes.NewTable[int](w.any, "t")
		for i := range 205 {
			must(w.m.Client().Put(w.ctx, fmt.Sprintf("t/c1/%03d", i), "1"))
		}
		must(0, transact(w.ctx, w.any, func(tx *recipes.Tx) { table.Put(tx, "c10/0", 1, recipes.RowOptions{TTL: time.Hour}) }))
		must(0, migrateRows(w.ctx, w.any, table, func(n int) int { return n + 1 }))
		w.wantRow("t/c1/099", "2")
		w.wantRow("t/c1/204", "2")
		w.wantRow("t/c10/0", "2")

		must(0, appendEntry(w.ctx, w.any, "oldest"))
		must(w.m.Client().Put(w.ctx, "counts/log", "1000"))
		must(0, appendEntry(w.ctx, w.any, "newest"))
		w.wantRow("log/000000000000", "")
		w.wantRow("log/000000001000", `"newest"`)
	})
}

func TestPortKeepsNewerFields(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		must(w.m.Client().Put(w.ctx, "switches/a", `{"Ports":[{"ID":1,"On":true,"VLAN":10},{"ID":2,"On":true,"VLAN":20}]}`))
		switchOff := func(s Switch) Switch { s.Ports[1].On = false; s.Ports = s.Ports[1:]; return s }
		w.wantTxErr(migrateRows(w.ctx, w.any, recipes.NewTable[Switch](w.any, "switches"), switchOff), nil)
		w.wantRow("switches/a", `{"Ports":[{"ID":2,"On":false,"VLAN":20}]}`)
	})
}

// In each step of the guide's rename, two builds edit the rows. Both must read every edit.
func TestRenameHidesNoEdit(t *testing.T) {
	type oldRoom struct{ Name string }
	type newRoom struct{ Title string }
	inVirtualTime(t, func(t *testing.T, w *world) {
		builds := []roomBuild{
			newRoomBuild(w, func(r oldRoom) string { return r.Name }, func(r *oldRoom, s string) { r.Name = s }),
			newRoomBuild(w, func(r Room) string { return r.Name }, (*Room).SetTitle),
			newRoomBuild(w, func(r Room) string { return r.Title }, (*Room).SetTitle),
			newRoomBuild(w, func(r newRoom) string { return r.Title }, func(r *newRoom, s string) { r.Title = s }),
		}
		want := map[string]string{}
		for step := range 3 {
			running := builds[step : step+2]
			if step == 1 {
				check(t, copyNames(w.ctx, w.any))
			}
			// The bits of i choose the order of the builds. The rows of earlier steps stay as they are.
			for i := range 32 {
				key := fmt.Sprint(step, "/", i)
				for edit := range 3 {
					want[key] = fmt.Sprint(key, " edit ", edit)
					running[i>>edit&1].write(key, want[key])
				}
			}
			for key, title := range want {
				for i, b := range running {
					if got := b.read(key); got != title {
						t.Fatalf("build %d reads %q, want %q", step+i, got, title)
					}
				}
			}
		}
	})
}

// A roomBuild is one release of a program.
type roomBuild struct {
	read  func(key string) string
	write func(key, title string)
}

func newRoomBuild[T any](w *world, get func(T) string, set func(*T, string)) roomBuild {
	rooms := recipes.NewTable[T](w.any, "rooms")
	return roomBuild{
		read: func(key string) (title string) {
			must(0, transact(w.ctx, w.any, func(tx *recipes.Tx) {
				r, _, _ := rooms.Get(tx, key)
				title = get(r)
			}))
			return title
		},
		write: func(key, title string) {
			must(0, transact(w.ctx, w.any, func(tx *recipes.Tx) {
				r, _, _ := rooms.Get(tx, key)
				set(&r, title)
				rooms.Put(tx, key, r)
			}))
		},
	}
}

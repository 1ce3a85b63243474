//go:build full

package recipes_test

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/recipes"
)

// A text that is cut inside a character is refused only in a row. A handler has done its work by the time it reports.
func TestTextThatIsNotUTF8(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		cut := "Grüße"[:3]
		c, names := w.processWithEvents("value_altered")
		jobs := recipes.NewQueue[string](c, "q")
		must(jobs.EnqueueAll(w.ctx, []string{cut, cut}))
		d := must(jobs.Receive(w.ctx, 1))[0]
		if err := errors.Join(d.SetProgress(cut), d.SetResult(cut), d.Settle(nil)); err != nil || fmt.Sprint(*names) != "[string]" {
			t.Errorf("got %v, and the events %v", err, *names)
		}
		w.wantTxErr(transact(w.ctx, c, func(tx *recipes.Tx) { recipes.NewTable[string](c, "t").Put(tx, "k", cut) }), recipes.ErrValue)
	})
}

// Data that reaches no reader is refused, also after a warning about the same type. A result is not checked.
func TestPayloadThatReachesNoReader(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		type deadline time.Time
		lost := []any{"\xe9", deadline(time.Now())}
		jobs, topic := recipes.NewQueue[[]any](w.any, "q"), recipes.NewTopic[[]any](w.any, "t")
		must(jobs.Enqueue(w.ctx, lost[:1]))
		for i, err := range []error{
			func() error { _, err := jobs.Enqueue(w.ctx, lost); return err }(),
			func() error { _, err := jobs.Op(lost); return err }(),
			func() error { _, err := topic.Publish(w.ctx, lost); return err }(),
			func() error { _, err := topic.Op(lost); return err }(),
			transact(w.ctx, w.any, func(tx *recipes.Tx) { jobs.EnqueueTx(tx, lost) }),
			transact(w.ctx, w.any, func(tx *recipes.Tx) { topic.PublishTx(tx, lost) }),
		} {
			if !errors.Is(err, recipes.ErrValue) {
				t.Errorf("call %d: got %v", i, err)
			}
		}
		d := must(jobs.Receive(w.ctx, 1))[0]
		if err := errors.Join(d.SetProgress(lost), d.SetResult(lost), d.Settle(nil)); err != nil {
			t.Error(err)
		}
	})
}

func TestRowMustReadBack(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		type route struct{ Network netip.Prefix }
		err := transact(w.ctx, w.any, func(tx *recipes.Tx) {
			recipes.NewTable[route](w.any, "t").Put(tx, "k", route{netip.PrefixFrom(netip.IPv4Unspecified(), 33)})
		})
		if !errors.Is(err, recipes.ErrValue) || !strings.Contains(err.Error(), `"t/k"`) || !strings.Contains(err.Error(), "value.Network") {
			t.Errorf("got %v", err)
		}
		w.wantRow("t/k", "")
	})
}

func TestUpdateOfListWithoutIDs(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		type port struct{ On bool }
		c, names := w.processWithEvents("value_altered")
		put := func(ports []port, o recipes.TableOptions) error {
			must(w.m.Client().Put(w.ctx, "t/k", `[{"On":false,"VLAN":1},{"On":false,"VLAN":2},{"On":true,"VLAN":3}]`))
			return transact(w.ctx, c, func(tx *recipes.Tx) { recipes.NewTable[[]port](c, "t", o).Put(tx, "k", ports) })
		}
		w.wantTxErr(put([]port{{}, {true}}, recipes.TableOptions{}), recipes.ErrValue)
		w.wantTxErr(put([]port{{}, {true}}, recipes.TableOptions{DropUnknown: true}), nil)
		w.wantRow("t/k", `[{"On":false},{"On":true}]`)
		w.wantTxErr(put([]port{{}, {}}, recipes.TableOptions{}), nil)
		if len(*names) != 0 {
			t.Errorf("removals caused the events %v", *names)
		}
		w.wantTxErr(put([]port{{}, {}, {}}, recipes.TableOptions{}), nil)
		w.wantRow("t/k", `[{"On":false,"VLAN":1},{"On":false,"VLAN":2},{"On":false}]`)
		if fmt.Sprint(*names) != "[t]" {
			t.Errorf("a change caused the events %v", *names)
		}
	})
}

// A rank reads each value that it does not know as "guest".
type rank string

func (r *rank) UnmarshalText([]byte) error { *r = "guest"; return nil }

func TestUnknownEnumStaysOnlyIfRowWasRead(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, names := w.processWithEvents("value_altered")
		ranks := recipes.NewTable[rank](c, "t")
		must(w.m.Client().Put(w.ctx, "t/k", `"owner"`))
		w.wantTxErr(transact(w.ctx, c, func(tx *recipes.Tx) { r, _, _ := ranks.Get(tx, "k"); ranks.Put(tx, "k", r) }), nil)
		w.wantTxErr(transact(w.ctx, c, func(tx *recipes.Tx) { ranks.Put(tx, "k", must(ranks.List(tx))[0].Value) }), nil)
		w.wantRow("t/k", `"owner"`)
		w.wantTxErr(transact(w.ctx, c, func(tx *recipes.Tx) { ranks.Put(tx, "k", "guest") }), nil)
		w.wantRow("t/k", `"guest"`)
		if fmt.Sprint(*names) != "[t]" {
			t.Errorf("got the events %v", *names)
		}
	})
}

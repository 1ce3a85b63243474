package sample

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/quorate/quorate/recipes"
)

// Records are the data that StoreRecords writes, as the recipes show it. Archives before version 1.5 have none.
type Records struct {
	Devices  []recipes.Row[json.RawMessage] `json:"devices"`
	Sessions []recipes.Row[string]          `json:"sessions"`
	Outcomes []recipes.JobInfo              `json:"outcomes"`
	Topic    recipes.TopicInfo              `json:"topic"`
}

// A device is a row as a newer build writes it. An olderDevice lacks two of its fields.
type (
	device struct {
		Name   string
		Serial uint64
		Ports  []port
		Site   string
	}
	port struct {
		ID   int
		On   bool
		VLAN int
	}
	olderDevice struct {
		Name   string
		Serial uint64
		Ports  []olderPort
	}
	olderPort struct {
		ID int
		On bool
	}
)

const (
	deviceKey  = "rack/größe"
	sessionKey = "token"
	subscriber = "audit"
	result     = "größer"
)

func storedDevice() device {
	return device{Name: "<switch>", Serial: 1<<53 + 1, Ports: []port{{ID: 1, VLAN: 10}, {ID: 2, VLAN: 20}}, Site: "north"}
}

func events(src recipes.Source) *recipes.Topic[int] {
	return recipes.NewTopic[int](src, "events", recipes.TopicOptions{Keep: never})
}

// StoreRecords stores rows with and without a TTL, the outcomes of two jobs, and a subscriber's position.
func StoreRecords(ctx context.Context, c *recipes.Client) error {
	w := writer{c, ctx}
	return errors.Join(w.rows(), w.outcomes(), w.position())
}

func (w writer) rows() error {
	return recipes.Transact(w.ctx, w, func(tx *recipes.Tx) error {
		recipes.NewTable[device](w, "devices").Put(tx, deviceKey, storedDevice())
		recipes.NewTable[string](w, "sessions").Put(tx, sessionKey, "ada", recipes.RowOptions{TTL: TTL})
		return nil
	})
}

// outcomes leaves a job that is done, with a result, and one that is cancelled.
func (w writer) outcomes() error {
	q := w.queue("retained")
	for _, id := range []string{"done", "cancelled"} {
		if _, err := q.Enqueue(w.ctx, id, recipes.ItemOptions{ID: id, Retain: TTL}); err != nil {
			return err
		}
	}
	if err := q.Cancel(w.ctx, "cancelled"); err != nil {
		return err
	}
	taken, err := q.Receive(w.ctx, 1)
	if err != nil {
		return err
	}
	return errors.Join(taken[0].SetResult(result), taken[0].Settle(nil))
}

// position leaves a topic with four messages, of which the subscriber has handled two.
func (w writer) position() error {
	topic := events(w)
	for i := 1; i <= 4; i++ {
		if _, err := topic.Publish(w.ctx, i); err != nil {
			return err
		}
		if i == 2 {
			if _, err := readEvents(w.ctx, w, i); err != nil {
				return err
			}
		}
	}
	return nil
}

// readEvents subscribes until it has handled the message with the value last.
func readEvents(ctx context.Context, src recipes.Source, last int) (values []int, err error) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	err = events(src).Subscribe(ctx, subscriber, func(_ context.Context, m *recipes.Message[int]) error {
		values = append(values, m.Value)
		if m.Value == last {
			stop()
		}
		return nil
	})
	if errors.Is(err, context.Canceled) && !errors.Is(err, recipes.ErrUnknownOutcome) {
		return values, nil
	}
	return values, err
}

// readRecords returns nil if the store has no records.
func readRecords(ctx context.Context, c *recipes.Client) (*Records, error) {
	r, err := recipes.TransactValue(ctx, c, func(tx *recipes.Tx) (*Records, error) {
		devices, devicesErr := recipes.NewTable[json.RawMessage](c, "devices").List(tx, recipes.ListOptions{})
		sessions, err := recipes.NewTable[string](c, "sessions").List(tx, recipes.ListOptions{})
		return &Records{Devices: devices, Sessions: sessions}, errors.Join(devicesErr, err)
	})
	if err != nil || len(r.Devices) == 0 {
		return nil, err
	}
	for _, id := range []string{"done", "cancelled"} {
		job, err := recipes.NewQueue[string](c, "retained").Lookup(ctx, id)
		if err != nil {
			return nil, err
		}
		r.Outcomes = append(r.Outcomes, job)
	}
	r.Topic, err = events(c).Info(ctx)
	return r, err
}

// checkRecords updates both rows, waits for the finished job, and resumes the subscriber.
func (v verifier) checkRecords() error {
	if v.before.Records == nil {
		return nil
	}
	if err := v.checkUpdates(); err != nil {
		return err
	}
	var got string
	job, err := recipes.NewQueue[string](v, "retained").Wait(v.ctx, "done")
	if err := errors.Join(err, job.DecodeResult(&got)); err != nil || got != result {
		return fmt.Errorf("the job that is done has the result %q: %v", got, err)
	}
	if values, err := readEvents(v.ctx, v, 4); err != nil || !slices.Equal(values, []int{3, 4}) {
		return fmt.Errorf("the subscriber resumed with %v, want 3 and 4: %v", values, err)
	}
	return nil
}

// checkUpdates checks that an update keeps a row's expiry, and the fields that its type lacks.
func (v verifier) checkUpdates() error {
	err := recipes.Transact(v.ctx, v, func(tx *recipes.Tx) error {
		devices := recipes.NewTable[olderDevice](v, "devices")
		d, _, err := devices.Get(tx, deviceKey)
		d.Name = "renamed"
		devices.Put(tx, deviceKey, d)
		recipes.NewTable[string](v, "sessions").Put(tx, sessionKey, "grace", recipes.RowOptions{TTL: never, KeepTTL: true})
		return err
	})
	if err != nil {
		return err
	}
	after, err := Look(v.ctx, v.Client)
	if err != nil {
		return err
	}
	var d device
	if err := json.Unmarshal(after.Records.Devices[0].Value, &d); err != nil {
		return err
	}
	if want := storedDevice(); d.Name != "renamed" || d.Serial != want.Serial || d.Site != want.Site || !slices.Equal(d.Ports, want.Ports) {
		return fmt.Errorf("the renamed device is %+v", d)
	}
	const session = "sessions/" + sessionKey
	if was, is := v.before.Keys[session].Lease, after.Keys[session].Lease; was == 0 || is != was {
		return fmt.Errorf("the session had the lease %x, and has %x", was, is)
	}
	return nil
}

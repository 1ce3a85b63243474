package sample

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/recipes"
)

// A Picture is a dump of all data, both as raw etcd keys and through the recipes.
type Picture struct {
	Keys       map[string]Key                    `json:"keys"`
	Locks      map[string]recipes.LockInfo       `json:"locks"`
	Semaphores map[string]recipes.SemaphoreInfo  `json:"semaphores"`
	Elections  map[string]recipes.ElectionInfo   `json:"elections"`
	Queues     map[string]recipes.QueueInfo      `json:"queues"`
	Items      map[string][]recipes.Item[string] `json:"items"` // by queue
	Dead       []recipes.Item[string]            `json:"dead"`
	Services   map[string]recipes.ServiceInfo    `json:"services"`
	Records    *Records                          `json:"records,omitempty"`
}

// A Key is one key as etcd has it.
type Key struct {
	Value    []byte `json:"value"`
	Created  int64  `json:"created"`
	Modified int64  `json:"modified"`
	Version  int64  `json:"version"`
	Lease    int64  `json:"lease"`
}

// Look reads the current Picture.
func Look(ctx context.Context, c *recipes.Client) (p Picture, err error) {
	all, err := c.Etcd().Get(ctx, "\x00", clientv3.WithFromKey())
	if err != nil {
		return p, err
	}
	p.Keys, p.Items = map[string]Key{}, map[string][]recipes.Item[string]{}
	for _, kv := range all.Kvs {
		p.Keys[string(kv.Key)] = Key{kv.Value, kv.CreateRevision, kv.ModRevision, kv.Version, kv.Lease}
	}
	locks, lerr := c.Locks(ctx)
	semaphores, serr := c.Semaphores(ctx)
	elections, eerr := c.Elections(ctx)
	queues, qerr := c.Queues(ctx)
	services, rerr := c.Services(ctx)
	dead, derr := recipes.NewQueue[string](c, "dead").DeadLetters(ctx, 100)
	if err := errors.Join(lerr, serr, eerr, qerr, rerr, derr); err != nil {
		return p, err
	}
	p.Locks = byName(locks, func(i recipes.LockInfo) string { return i.Name })
	p.Semaphores = byName(semaphores, func(i recipes.SemaphoreInfo) string { return i.Name })
	p.Elections = byName(elections, func(i recipes.ElectionInfo) string { return i.Name })
	p.Queues = byName(queues, func(i recipes.QueueInfo) string { return i.Name })
	p.Services = byName(services, func(i recipes.ServiceInfo) string { return i.Name })
	p.Dead = dead
	for _, name := range []string{"orders", "strict", "later", "full", "paused", "taken"} {
		if p.Items[name], err = recipes.NewQueue[string](c, name, queueOptions(name)).Peek(ctx, 100); err != nil {
			return p, err
		}
	}
	p.Records, err = readRecords(ctx, c)
	return p, err
}

func byName[T any](list []T, name func(T) string) map[string]T {
	all := map[string]T{}
	for _, v := range list {
		all[name(v)] = v
	}
	return all
}

// Missing lists the parts of want that are absent or different in got. Both are Pictures as JSON, since a later version
// may add fields.
func Missing(want, got []byte) ([]string, error) {
	var w, g any
	if err := json.Unmarshal(want, &w); err != nil {
		return nil, err
	}
	if err := json.Unmarshal(got, &g); err != nil {
		return nil, err
	}
	return missing("", w, g), nil
}

func missing(at string, want, got any) (all []string) {
	switch want := want.(type) {
	case map[string]any:
		if got, ok := got.(map[string]any); ok {
			for _, key := range slices.Sorted(maps.Keys(want)) {
				all = append(all, missing(at+"/"+key, want[key], got[key])...)
			}
			return all
		}
	case []any:
		if got, ok := got.([]any); ok && len(got) == len(want) {
			for i := range want {
				all = append(all, missing(fmt.Sprint(at, "/", i), want[i], got[i])...)
			}
			return all
		}
	}
	if !reflect.DeepEqual(want, got) {
		all = append(all, fmt.Sprintf("%s was %.300v and is %.300v", at, want, got))
	}
	return all
}

package keyrestore_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"testing"
	"testing/synctest"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quorate/quorate/internal/settingform"
	"github.com/quorate/quorate/node/internal/keyrestore"
)

func settingKey(name string) string { return settingform.CurrentRoot + name + "/now" }

func version(n int64, value string) string {
	return settingform.Header{Format: settingform.Format, Version: n, Deleted: value == ""}.Encode([]byte(value))
}

// selectFrom returns what a restore reads of the snapshot.
func selectFrom(snapshot map[string]string, only *keyrestore.Selection) map[string]string {
	want, needs := maps.Clone(snapshot), only.Needs()
	maps.DeleteFunc(want, func(key, _ string) bool { return !needs(key) })
	return want
}

// Only what is named changes, although a named key is written before each try.
func TestSelection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, send := store(t)
		s.Only = &keyrestore.Selection{Settings: []string{"a/tax"}, Keys: []string{"k", "app/1", "app/"}, Prefixes: []string{"app/sub/", "app/"}}
		want := selectFrom(map[string]string{settingKey("a%2Ftax"): version(1, "19"), settingKey("counter"): version(1, "20"),
			"k": "old", "k2": "old", "app/": "old", "app/1": "old", "app/sub/1": "old", "apple": "old"}, s.Only)
		putAll(t, s.Client, settingKey("a%2Ftax"), version(2, "190"), settingKey("counter"), version(2, "50"),
			"k", "new", "k2", "new", "app/", "old", "app/1", "new", "app/2", "new", "apple", "new", "other", "new")
		const changes = `deleted keys "app/2"; settings "a/tax"; keys "app/1", "app/sub/1", "k"`
		if res, err := s.DryRun(t.Context(), want); err != nil || res.Changes != changes {
			t.Errorf("%+v, %v", res, err)
		}
		s.Propose = func(ctx context.Context, txn *pb.TxnRequest) error {
			putAll(t, s.Client, "app/2", "new")
			return send(ctx, txn)
		}
		if res, err := s.Run(t.Context(), want); err != nil || res.Changes != changes {
			t.Errorf("%+v, %v", res, err)
		}
		var got []string
		for _, key := range []string{"k", "app/1", "app/sub/1", "app/2", "k2", "apple", "other"} {
			got = append(got, value(t, s.Client, key))
		}
		for _, name := range []string{"a%2Ftax", "counter"} {
			_, body, _ := settingform.Decode([]byte(value(t, s.Client, settingKey(name))))
			got = append(got, string(body))
		}
		if fmt.Sprint(got) != "[old old old  new new new 19 50]" {
			t.Errorf("the values are %q", got)
		}
	})
}

// Only an undo may delete all of a name.
func TestSelectionThatSnapshotLacks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := store(t)
		putAll(t, s.Client, settingKey("new"), version(1, "1"), settingKey("deleted"), version(3, "1"), "dir/k", "new")
		snapshot := map[string]string{settingKey("deleted"): version(2, ""), "dir": "old"}
		for _, only := range []keyrestore.Selection{{Settings: []string{"new"}}, {Settings: []string{"deleted"}}, {Keys: []string{"dir/k"}}, {Prefixes: []string{"dir/"}}} {
			for _, undo := range []bool{false, true} {
				s.Only, s.Undo = &only, undo
				if _, err := s.DryRun(t.Context(), selectFrom(snapshot, &only)); errors.Is(err, keyrestore.ErrSelection) == undo {
					t.Errorf("%v, undo %t: %v", only, undo, err)
				}
			}
		}
	})
}

func TestInvalidSelection(t *testing.T) {
	for _, only := range []keyrestore.Selection{
		{}, {Settings: []string{""}}, {Keys: []string{"/quorate/v1/x"}}, {Keys: []string{"shop//quorate/v1/x"}},
		{Prefixes: []string{"app"}}, {Prefixes: []string{"/"}}, {Prefixes: []string{"/quorate/"}},
	} {
		if err := only.Check(); !errors.Is(err, keyrestore.ErrSelection) {
			t.Errorf("%v: %v", only, err)
		}
	}
}

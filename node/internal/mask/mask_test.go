package mask

import (
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/events"
)

var cameras = Mask{IsTable: func(_, table string) bool { return table == "cameras" }, IsSecret: func(name string) bool { return name == "password" }}

func TestOtherNamesStay(t *testing.T) {
	for _, e := range []events.Event{
		{Type: "lock_lost", Name: "site/backup/nightly", Text: `lock "site/backup/nightly" was broken`},
		{Type: "lock_acquired", Name: "workers/cameras#3"},
		{Type: "key_failed", Name: "workers", Text: `the work on key "door" has failed`, Error: "no route"},
		{Type: "setting_refused", Name: "colour", Error: "purple"},
		{Type: "changed", Name: "a/cameras/b", Text: "setting set"},
		{Type: "problem", Problem: &problem.Problem{Code: "key-failing", Subject: "workers", Why: `the work on key "door" fails with: no route`}},
	} {
		if got := cameras.Event(e); got.Name != e.Name || got.Text != e.Text || got.Error != e.Error || got.Problem != e.Problem {
			t.Errorf("%+v became %+v", e, got)
		}
	}
}

// A text may be truncated anywhere.
func FuzzKeyIsHidden(f *testing.F) {
	for _, key := range []string{"", `"`, `\`, "/", "\xff\n", `" lock "`, `the work on key "x"`} {
		f.Add(key, uint8(0))
		f.Add(key, uint8(12))
	}
	f.Fuzz(func(t *testing.T, around string, cut uint8) {
		key := around + "MARKED" + around
		lock := "workers/cameras/" + key
		truncate := func(format string, arg string) string {
			text := fmt.Sprintf(format, arg)
			return text[:max(len(text)-int(cut), strings.Index(text, "MARKED")+len("MARKED"))]
		}
		for _, e := range []events.Event{
			{Type: "lock_lost", Name: lock, Text: truncate("lock %q was broken", lock)},
			{Type: "changed", Name: lock, Text: "lock break"},
			{Type: "changed", Text: truncate("POST /v1/locks/%s/break", url.PathEscape(lock))},
			{Type: "problem_solved", Text: truncate("resolved: a callback of the lock %q hangs", lock)},
			{Type: "key_failed", Name: "cameras", Text: truncate("the work on row %q has failed", key), Error: key},
			{Type: "key_failed", Name: "workers", Text: truncate("the work on key %q has failed", "cameras/"+key), Error: key},
			{Type: "problem", Problem: &problem.Problem{Code: "value-corrupt", Why: fmt.Sprintf("the key %q", key), Do: "restore --key " + key}},
			{Type: "value_altered", Name: "cameras", Error: truncate("row %q: a field is dropped", key)},
			{Type: "setting_unknown_fields", Name: "password", Text: "version 2 has fields that this program ignores: " + key},
		} {
			if got := cameras.Event(e); strings.Contains(got.Name+got.Text+got.Error, "MARKED") {
				t.Errorf("%+v became %+v", e, got)
			}
		}
	})
}

// The list of locks is older than that of the reconcilers, and one has ended between the two.
func TestEndedClaimIsHidden(t *testing.T) {
	m := cameras
	m.store = &Store{}
	m.store.running.Store(&reconcilers{fences: map[int64]bool{6: true}, revision: 9, readAt: time.Now().Add(time.Hour)})
	if ended, held := m.heldLock("a/cameras/b", 5), m.heldLock("a/cameras/b", 6); ended != "a/cameras/#5" || held != "a/cameras/b" {
		t.Errorf("got %s and %s", ended, held)
	}
}

func TestUnreadableSecretMark(t *testing.T) {
	var s Store
	s.failedAt.Store(new(time.Now().Add(time.Hour)))
	if !s.Mask(false).isSecret("port") || s.Mask(true).isSecret("port") {
		t.Error("a setting whose mark cannot be read must be hidden, except from operators")
	}
}

package memberdir

import (
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/quorate/quorate/embed/internal/failure"
	"github.com/quorate/quorate/internal/problem"
)

// A WAL matches a database if its member is, or was, in the database's member list.
func TestWALOfAnotherDatabase(t *testing.T) {
	log := &walInfo{member: 0xa}
	for _, tt := range []struct {
		what    string
		db      dbInfo
		joined  bool
		wantErr bool
	}{
		{what: "of one member", db: dbInfo{names: map[string]string{"a": "n", "b": ""}}},
		{what: "of two", db: dbInfo{names: map[string]string{"b": "n"}}, wantErr: true},
		{what: "new", db: dbInfo{}},
		{what: "of a member that was removed", db: dbInfo{names: map[string]string{"b": "m"}, removed: map[string]bool{"a": true}}},
		{what: "of one that has just come, or founds among others", db: dbInfo{names: map[string]string{"b": "m"}}, joined: true},
	} {
		if err := tt.db.checkFounder(Dir{}, Owner{Alone: !tt.joined}, log); (err != nil) != tt.wantErr {
			t.Errorf("%s: %v", tt.what, err)
		}
	}
}

// A lack of files or memory is not corruption: a healthy disk must not be reported as broken.
func TestResourceExhaustionIsNotCorruption(t *testing.T) {
	for _, cause := range []error{syscall.ENOMEM, syscall.EMFILE, syscall.ENFILE} {
		cause := fmt.Errorf("open the database file: %w", cause)
		for what, err := range map[string]error{
			"an inspection": readError("the database", "/d", cause),
			"a snapshot":    unreadableSnapshotError("/d/s.db", cause),
		} {
			if p, ok := errors.AsType[*problem.Error](err); errors.Is(err, failure.ErrDamaged) || !ok || !strings.Contains(p.Do, "raise ") {
				t.Errorf("%s, %v: %v", what, cause, err)
			}
		}
	}
}

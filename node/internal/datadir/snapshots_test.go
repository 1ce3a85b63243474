package datadir

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// takeHourly takes a snapshot each hour and deletes the expired ones. check then gets the rest, newest first.
func takeHourly(hours int, moved func(int) bool, clock func(time.Time) time.Time, check func(now time.Time, left []Snapshot)) {
	begin := time.Date(2026, 3, 1, 0, 0, 0, 0, time.UTC)
	var files []Snapshot
	for h := range hours {
		if now := begin.Add(time.Duration(h) * time.Hour); moved(h) {
			files = append(files, Snapshot{Revision: int64(h + 2), At: clock(now)})
			sortNewestFirst(files)
			gone := ExpiredSnapshots(files)
			files = slices.DeleteFunc(files, func(f Snapshot) bool { return slices.Contains(gone, f) })
			check(now, slices.Clone(files))
		}
	}
}

func always(int) bool                  { return true }
func rightClock(t time.Time) time.Time { return t }

// An operator who notices a mistake after half a day finds a snapshot from before it that is less than
// two days old, and there is always one of two weeks ago.
func TestSnapshotRetentionSpan(t *testing.T) {
	t.Parallel()
	takeHourly(24*100, always, rightClock, func(now time.Time, left []Snapshot) {
		if now.Before(time.Date(2026, 4, 1, 0, 0, 0, 0, time.UTC)) {
			return
		}
		if len(left) > 8 {
			t.Fatalf("at %v %d are left", now, len(left))
		}
		if back := now.Sub(left[len(left)-1].At); back < 14*24*time.Hour || back > 22*24*time.Hour {
			t.Fatalf("at %v they reach back %v", now, back)
		}
		for late := range 15 {
			mistake := now.Add(-time.Duration(late) * time.Hour)
			i := slices.IndexFunc(left, func(f Snapshot) bool { return f.At.Before(mistake) })
			if i < 0 || now.Sub(left[i].At) > 38*time.Hour {
				t.Fatalf("at %v nothing helps against a mistake of %v: %v", now, mistake, left)
			}
		}
	})
}

// Regardless of the clock and the write rate, at most eight snapshots remain, including the two with the highest
// revisions.
func TestSnapshotsByHistory(t *testing.T) {
	t.Parallel()
	for seed := range uint64(200) {
		r := rand.New(rand.NewPCG(seed, 0))
		some := r.IntN(50) + 1
		moved := func(int) bool { return r.IntN(some) == 0 }
		clock := func(now time.Time) time.Time {
			switch r.IntN(3) {
			case 0:
				return now
			case 1:
				return time.Unix(int64(r.IntN(1e6)), 0).UTC()
			}
			return now.Add(time.Duration(r.IntN(2e4)-1e4) * time.Hour)
		}
		var before []Snapshot
		takeHourly(24*60, moved, clock, func(now time.Time, left []Snapshot) {
			if len(left) > 8 {
				t.Fatalf("seed %d: %d are left", seed, len(left))
			}
			if len(before) > 0 && (left[1] != before[0] || left[0].Revision <= before[0].Revision) {
				t.Fatalf("seed %d: the newest was %v, and left are %v", seed, before[0], left)
			}
			if again := ExpiredSnapshots(left); len(again) > 0 {
				t.Fatalf("seed %d: of what is left %v would go", seed, again)
			}
			before = left
		})
	}
}

// Manually saved snapshots never expire, and displace no others.
func TestSavedSnapshotsStay(t *testing.T) {
	var files []Snapshot
	begin := time.Date(2026, 3, 1, 0, 0, 0, 0, time.UTC)
	for h := range 24 * 30 {
		files = append(files, Snapshot{Revision: int64(h), At: begin.Add(time.Duration(h) * time.Hour), Saved: h%2 == 0})
	}
	sortNewestFirst(files)
	own := slices.DeleteFunc(slices.Clone(files), func(f Snapshot) bool { return f.Saved })
	if got, want := ExpiredSnapshots(files), ExpiredSnapshots(own); !slices.Equal(got, want) || len(want) < 24*15-8 {
		t.Errorf("%d go, without those that were saved %d", len(got), len(want))
	}
	if got, want := EvictableSnapshots(files), EvictableSnapshots(own); !slices.Equal(got, want) || len(want) != 24*15-2 {
		t.Errorf("for space %d may go, without those that were saved %d", len(got), len(want))
	}
}

// All but two can be evicted, oldest first: the newest stays, and the last one of an earlier day.
func TestEvictableSnapshots(t *testing.T) {
	at := func(day, hour int) Snapshot {
		return Snapshot{Revision: int64(day*100 + hour), At: time.Date(2026, 3, day, hour, 0, 0, 0, time.UTC)}
	}
	for _, tt := range []struct{ have, may []Snapshot }{
		{nil, nil},
		{[]Snapshot{at(3, 5)}, nil},
		{[]Snapshot{at(3, 5), at(2, 23)}, nil},
		{[]Snapshot{at(3, 5), at(3, 4)}, []Snapshot{at(3, 4)}},
		{[]Snapshot{at(3, 5), at(3, 4), at(2, 23), at(1, 23)}, []Snapshot{at(1, 23), at(3, 4)}},
	} {
		if got := EvictableSnapshots(tt.have); !slices.Equal(got, tt.may) {
			t.Errorf("of %v may go %v, want %v", tt.have, got, tt.may)
		}
	}
}

func TestSnapshotDue(t *testing.T) {
	now := time.Date(2026, 3, 5, 12, 0, 0, 0, time.UTC)
	one := func(rev int64, age time.Duration) []Snapshot {
		return []Snapshot{{Revision: rev, At: now.Add(-age)}}
	}
	for _, tt := range []struct {
		what  string
		files []Snapshot
		size  int64
		want  bool
	}{
		{"none yet", nil, 0, true},
		{"nothing was written since", one(9, 100*time.Hour), 0, false},
		{"young", one(8, 59*time.Minute), 0, false},
		{"an hour old", one(8, time.Hour), 0, true},
		{"large data, an hour old", one(8, 11*time.Hour), 512 << 20, false},
		{"large data, half a day old", one(8, 12*time.Hour), 512 << 20, true},
		{"of a clock that was ahead", one(8, -time.Hour), 0, true},
	} {
		moved, age := SnapshotAge(tt.files, 9, now, SnapshotInterval(0, tt.size))
		if got := moved && age >= 1; got != tt.want {
			t.Errorf("%s: due is %v", tt.what, got)
		}
	}
	if moved, _ := SnapshotAge(nil, 1, now, time.Hour); moved {
		t.Error("a snapshot of nothing")
	}
	if got := SnapshotInterval(time.Minute, 1<<10); got != time.Minute {
		t.Error("Every is", got)
	}
}

func TestSnapshotNames(t *testing.T) {
	for _, name := range []string{"0000000000003a1f-20261222T0912.db", "0000000000003a1f-20261222T0912-saved.db"} {
		f, ok := ParseSnapshot(name)
		if !ok || f.Revision != 0x3a1f || f.Name() != name {
			t.Errorf("%s is %+v, %v", name, f, ok)
		}
	}
	for _, name := range []string{"", "new.tmp", "x.db", "3a1f-20261222T0912.db", "0000000000003a1f-20261222T0912.db.tmp",
		"../0000000000003a1f-20261222T0912.db", "0000000000003a1f-20261399T0912.db"} {
		if _, ok := ParseSnapshot(name); ok {
			t.Errorf("%q is taken for a snapshot", name)
		}
	}
}

// After a downgrade, release 1.5 lists and erases only the names of this form.
func TestReplacedSnapshotName(t *testing.T) {
	f := Snapshot{Revision: 0x1234, At: time.Date(2027, 1, 5, 21, 30, 0, 0, time.UTC), Replaced: true}
	if parsed, ok := ParseSnapshot(f.Name()); f.Name() != "4000000000001234-20270105T2130.db" || !ok || parsed != f {
		t.Errorf("%s is read as %+v", f.Name(), parsed)
	}
}

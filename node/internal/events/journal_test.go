package events

import (
	"bytes"
	"cmp"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate/quorate/internal/problem"
)

func journalIn(dir string) JournalConfig {
	return JournalConfig{
		Files:   [2]string{filepath.Join(dir, "a"), filepath.Join(dir, "b")},
		Machine: "box1",
		Boot:    "one",
		Logger:  slog.New(slog.DiscardHandler),
	}
}

// runOnce is one start of a node, with events of these types.
func runOnce(cfg JournalConfig, types ...string) {
	l := NewLog()
	j := OpenJournal(l, cfg)
	for _, kind := range types {
		l.Add(Event{Type: kind})
	}
	l.Close()
	<-j.done // Close would give up on a busy machine
}

func stored(t *testing.T, cfg JournalConfig) []Event {
	t.Helper()
	all, err := ReadJournal(cfg.Files, time.Time{})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func typesOf(all []Event) string {
	var types []string
	for _, e := range all {
		types = append(types, e.Type)
	}
	return strings.Join(types, " ")
}

// A power cut may leave any prefix of the last line, followed by zeros.
func TestJournalAfterPowerCut(t *testing.T) {
	cfg := journalIn(t.TempDir())
	runOnce(cfg, "started", "lock_acquired", "consumer_released", "stopped")
	runOnce(cfg, "started", "torn")
	whole, _ := os.ReadFile(cfg.Files[0])
	begin := bytes.LastIndexByte(whole[:len(whole)-1], '\n') + 1
	cfg.Boot = "two"
	for _, end := range []int{begin, begin + 1, begin + 20, len(whole) - 1} {
		os.WriteFile(cfg.Files[0], append(slices.Clone(whole[:end]), make([]byte, 4096)...), 0o600)
		runOnce(cfg, "stopped")
		if all := stored(t, cfg); typesOf(all) != "started stopped started crashed stopped" || !strings.Contains(all[3].Text, "lost power, or was reset") {
			t.Fatalf("cut at %d: %+v", end, all)
		}
	}
	os.WriteFile(cfg.Files[0], bytes.Replace(whole, []byte("torn"), []byte("tore"), 1), 0o600)
	if got := typesOf(stored(t, cfg)); got != "started stopped started" {
		t.Errorf("with a corrupt line: %s", got)
	}
}

func TestCrash(t *testing.T) {
	at := time.Date(2026, 1, 1, 3, 0, 0, 0, time.UTC)
	for _, tt := range []struct {
		last, was, is string
		alive         time.Time
		want          string
	}{
		{"stopped", "one", "two", at, ""},
		{"changed", "", "two", at, ""},
		{"ready", "one", "one", time.Time{}, "was killed, or has crashed; it still ran at 2026-01-01T03:00:00Z"},
		{"stopping", "one", "two", at.Add(time.Hour), "lost power, or was reset; it still ran at 2026-01-01T04:00:00Z"},
		{"ready", UnknownBoot, UnknownBoot, at, "was killed, or its machine lost power"},
	} {
		got, crashed := detectCrash(record{Event{Type: tt.last, Time: at}, tt.was}, JournalConfig{Boot: tt.is, Alive: tt.alive})
		if !strings.Contains(got.Text, tt.want) || crashed != (tt.want != "") {
			t.Errorf("%+v: %q", tt, got.Text)
		}
		if !crashed {
			continue
		}
		got.Time = at.Add(24 * time.Hour)
		reworded, former := got, got
		reworded.Text, former.Crash = "any wording", nil
		for _, e := range []Event{reworded, former} {
			if e.ProcessCrashed() != (tt.was == tt.is) || !e.LastAlive().Equal(cmp.Or(tt.alive, at)) {
				t.Errorf("%q: ProcessCrashed is %v, and LastAlive %v", e.Text, e.ProcessCrashed(), e.LastAlive())
			}
		}
	}
	got, _ := detectCrash(record{Event{Type: "ready", Time: at}, UnknownBoot}, JournalConfig{Boot: UnknownBoot, BootedAt: at.Add(time.Minute)})
	if !strings.Contains(got.Text, "lost power, or was reset") {
		t.Errorf("after a boot without an ID: %q", got.Text)
	}
}

func TestJournalIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg, long := journalIn(t.TempDir()), strings.Repeat("x", 10*maxFieldBytes)
		const events = 1500
		add := func(e func(int) Event) {
			l := NewLog()
			defer OpenJournal(l, cfg).Close()
			for i := range events {
				l.Add(e(i))
				synctest.Wait()
			}
			l.Add(Event{Type: "stopped"})
		}
		runOnce(cfg, "quorum_lost", "stopped")
		add(func(int) Event { return Event{Type: "item_failed", Text: long, Error: long} })
		if all := stored(t, cfg); all[0].Type != "quorum_lost" || len(all) > events/2 {
			t.Errorf("after a flood, %d events begin with %s", len(all), all[0].Type)
		}
		os.Remove(cfg.Files[1])
		add(func(i int) Event { return Event{Type: fmt.Sprint(i), Text: long, Error: long} })
		runOnce(cfg, "last")
		all := stored(t, cfg)
		for i, e := range all[:len(all)-2] {
			if want := fmt.Sprint(events - len(all) + 2 + i); e.Type != want {
				t.Fatalf("event %d of %d is %s, want %s", i, len(all), e.Type, want)
			}
		}
		if fi, _ := os.Stat(cfg.Files[0]); fi.Size() > fileSizes[0] || len(all) < events/2 || all[len(all)-1].Type != "last" {
			t.Errorf("%d events in %d bytes", len(all), fi.Size())
		}
	})
}

// Any write would recreate the removed file.
func TestIdleJournalWritesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, l := t.TempDir(), NewLog()
		cfg := journalIn(dir)
		defer OpenJournal(l, cfg).Close()
		l.Add(Event{Type: "ready"})
		time.Sleep(2 * syncDelay)
		if err := os.Remove(cfg.Files[0]); err != nil {
			t.Fatal(err)
		}
		for range 60 {
			l.Add(Event{Type: "lock_acquired"})
			l.Add(Event{Type: "lock_released"})
			time.Sleep(time.Minute)
		}
		if names, _ := os.ReadDir(dir); len(names) > 0 {
			t.Fatalf("an idle hour has written %v", names)
		}
		l.Add(Event{Type: "quorum_lost"})
		synctest.Wait()
		if got := typesOf(stored(t, cfg)); got != "quorum_lost" {
			t.Errorf("the next event: %s", got)
		}
	})
}

func TestJournalWaitsForItsDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, l := filepath.Join(t.TempDir(), "later"), NewLog()
		cfg := journalIn(dir)
		j := OpenJournal(l, cfg)
		defer j.Close()
		for range RingSize + 1 {
			l.Add(Event{Type: "problem"})
		}
		synctest.Wait()
		if all, err := j.Read(t.Context(), time.Time{}); len(all) != RingSize || err != nil {
			t.Fatalf("from memory: %d events, %v", len(all), err)
		}
		os.Mkdir(dir, 0o700)
		time.Sleep(2 * retryDelay)
		if all, _ := j.Read(t.Context(), time.Time{}); len(all) != RingSize+1 || len(stored(t, cfg)) != RingSize+1 || all[0].Type != "journal_gap" {
			t.Errorf("%d events begin with %s", len(all), all[0].Type)
		}
	})
}

// golden is format 1. All later versions must read it.
const golden = `e4ce2cfb 1 1 {"id":"b-1","time":"2026-01-01T03:00:00Z","type":"changed","name":"n","text":"t","fence":7,"error":"e","by":"root","machine":"box1","boot":"one"}
ad63f3e9 1 2 {"id":"b-2","time":"2026-01-01T03:00:00Z","type":"problem","problem":{"code":"space-low","what":"what","why":"why","do":"do"}}
`

func TestJournalFormat(t *testing.T) {
	at := time.Date(2026, 1, 1, 3, 0, 0, 0, time.UTC)
	p := problem.Problem{Code: "space-low", What: "what", Why: "why", Do: "do"}
	want := []record{
		{Event{ID: "b-1", Time: at, Type: "changed", Name: "n", Text: "t", Fence: 7, Error: "e", By: "root", Machine: "box1"}, "one"},
		{Event{ID: "b-2", Time: at, Type: "problem", Text: p.String(), Problem: &p}, ""},
	}
	if got := string(encode(1, want[0])) + string(encode(2, want[1])); got != golden {
		t.Errorf("it is written as\n%s", got)
	}
	got := decode(scan([]byte(golden)))
	if len(got) != 2 || !reflect.DeepEqual(got[0], want[0]) || *got[1].Problem != p || got[1].Text != p.String() {
		t.Errorf("it is read as %+v", got)
	}
}

// A line stays readable whatever corruption precedes it.
func FuzzJournal(f *testing.F) {
	for _, seed := range []string{"", golden, golden[:30], "\x00\x00", "00000000 \n"} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, damage []byte) {
		lines := scan(slices.Concat(damage, []byte("\n"), encode(1<<62, record{Event: Event{Type: "whole"}})))
		if !slices.ContainsFunc(decode(lines), func(r record) bool { return r.Type == "whole" }) {
			t.Error("the line is lost")
		}
	})
}

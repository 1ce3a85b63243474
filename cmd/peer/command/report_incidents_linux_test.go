package command_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/quorate/quorate/cmd/peer/command"
	"github.com/quorate/quorate/internal/disk"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
	settings "github.com/quorate/quorate/recipes/setting"
)

type rate int

func (r rate) Validate() error {
	if r < 1 {
		return errors.New("the customer's own words")
	}
	return nil
}

// Five incidents occur on three machines, and all machines restart. One report must show them all.
func TestReportAfterIncidents(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	if !testenv.InOwnMounts(t) {
		return
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir := testenv.ShortDir(t)
	testenv.Mount(t, filepath.Join(dir, "n2"), "size=400m,mode=0700")
	m := nodetest.Cluster(t, 3, node.Config{DataDir: dir, TTL: 2 * time.Second})
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	until := func(what string, ok func() bool) {
		t.Helper()
		for !ok() {
			time.Sleep(20 * time.Millisecond)
			if ctx.Err() != nil {
				t.Fatalf("not in time: %s", what)
			}
		}
	}
	// awaitEvent waits for an event on a machine, and records the line that the report must have.
	began, want := time.Now(), map[string]*regexp.Regexp{}
	awaitEvent := func(machine int, kind, name, says string) {
		t.Helper()
		until(kind, func() bool {
			j, _ := m.Node(machine).Journal(ctx)
			return slices.ContainsFunc(j.Events, func(e node.Event) bool { return e.Type == kind && e.Name == name })
		})
		want[kind] = regexp.MustCompile(fmt.Sprintf(`(?m)^  (\S+ \S+)  n%d  %s +%s.*%s`, machine+1, kind, name, says))
	}

	work, stopWork := context.WithCancel(ctx)
	defer stopWork()
	var workers sync.WaitGroup
	videos := recipes.NewQueue[int](m.Node(2), "videos")
	workers.Go(func() {
		videos.Consume(work, 1, func(context.Context, *recipes.Delivery[int]) error { <-work.Done(); return nil })
	})
	mails := recipes.NewQueue[int](m.Node(0), "mails", recipes.QueueOptions{MaxAttempts: 1})
	workers.Go(func() {
		mails.Consume(work, 1, func(context.Context, *recipes.Delivery[int]) error { return errors.New("the customer's own words") })
	})
	limit := settings.New(m.Node(2), "rate", rate(10))
	for _, q := range []*recipes.Queue[int]{videos, mails} {
		until("an enqueue", func() bool { _, err := q.Enqueue(ctx, 1); return err == nil })
	}
	until("the setting", func() bool { // on a busy machine, the leader may change during a write
		app, _, _ := acme()
		return command.Run(ctx, app, []string{"acme", "cluster", "setting", "set", "rate", "0", "--socket", m.Node(0).Socket()}) == 0
	})
	awaitEvent(0, "item_dead", "mails", "")
	until("the refusal", func() bool { _, err := limit.Now(); return errors.Is(err, settings.ErrRefused) })
	awaitEvent(2, "setting_refused", "rate", "")

	free, err := disk.FreeSpace(m.Config(1).DataDir)
	must(err)
	filler, err := os.Create(filepath.Join(m.Config(1).DataDir, "filler"))
	must(err)
	must(errors.Join(syscall.Fallocate(int(filler.Fd()), 0, 0, free.Bytes-16<<20), filler.Close()))
	awaitEvent(1, "problem", "space-low", "MiB free")
	must(os.Remove(filler.Name()))
	awaitEvent(2, "item_stuck", "videos", "")
	stopWork()
	workers.Wait()

	// The power cut leaves half a line, and the kernel has another boot ID afterwards.
	m.Kill(0)
	journal, err := os.OpenFile(filepath.Join(m.Config(0).DataDir, "journal"), os.O_WRONLY|os.O_APPEND, 0)
	must(err)
	journal.WriteString(`0badf00d 1 99 {"id":"`)
	must(journal.Close())
	must(os.WriteFile(filepath.Join(dir, "boot"), []byte("another boot\n"), 0o600))
	must(syscall.Mount(filepath.Join(dir, "boot"), "/proc/sys/kernel/random/boot_id", "", syscall.MS_BIND, ""))
	until("the others name the missing machine", func() bool {
		out, errs := cluster(t, "events", "--all", "--timeout", "0", "--socket", m.Node(1).Socket())
		return strings.Contains(out, "  n3  item_stuck") && strings.Contains(errs, "missing: n1: it is unreachable")
	})
	m.Restart(0)
	awaitEvent(0, "crashed", "", "lost power, or was reset; it still ran at")
	must(m.Node(0).Ready(ctx))
	for i := range 3 {
		m.Stop(2 - i) // the lease holder stops first, while it can still revoke its lease
	}
	for i := range 3 {
		m.Restart(i)
	}
	file := filepath.Join(dir, "report.zip")
	until("a report of all machines", func() bool {
		cluster(t, "report", "--file", file, "--timeout", "0", "--socket", m.Node(1).Socket())
		report, _ := cluster(t, "report", "show", file)
		return strings.Count(report, "the node has started") == 7 && !strings.Contains(report, "incomplete")
	})
	for i := range 3 {
		m.Stop(2 - i)
	}

	report, _ := cluster(t, "report", "show", file)
	problems, timeline, _ := strings.Cut(report, "\nTimeline\n")
	incidents, _, _ := strings.Cut(problems, "\nCurrent problems\n")
	asIncident := map[string]string{"problem": "  n2  .*space-low", "crashed": "  n1  .*crashed"}
	for kind, line := range want {
		parts := []string{timeline}
		if incident, ok := asIncident[kind]; !ok {
			parts = append(parts, problems)
		} else if !regexp.MustCompile(incident).MatchString(incidents) {
			t.Errorf("no incident is like %q:\n%s", incident, incidents)
		}
		for _, part := range parts {
			found := line.FindStringSubmatch(part)
			if found == nil {
				t.Fatalf("no line is like %s:\n%s", line, report)
			}
			if at, err := time.ParseInLocation(time.DateTime, found[1], time.Local); err != nil || at.Before(began.Add(-time.Second)) || at.After(time.Now()) {
				t.Errorf("%s was at %s", kind, found[1])
			}
		}
	}
	if !regexp.MustCompile(`n1  changed +rate: setting set, by `).MatchString(timeline) || strings.Contains(report, "own words") {
		t.Error("the report lacks who has set the rate, or has the text of an error")
	}
}

package events

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/internal/wait"
)

const (
	syncDelay    = time.Second      // a power cut costs the lines of this time; a killed process loses none that it wrote
	retryDelay   = 10 * time.Second // after a write has failed
	closeTimeout = 5 * time.Second  // for a disk that hangs
	tailLines    = 256              // decoded at startup
)

// JournalConfig is what [OpenJournal] needs.
type JournalConfig struct {
	Files    [2]string // of events, and of repeats; if empty, the journal has only what the Log keeps
	KeepFree int64     // the bytes that the journal must leave free on its disk
	Machine  string    // the node's name
	Boot     string    // changes when the machine starts; empty if no node runs
	BootedAt time.Time // when the machine started; zero if that is not known
	Alive    time.Time // when the last node in this directory is known to have run; may be zero
	Logger   *slog.Logger
}

// A Journal copies the events of a Log to the disk, except the frequent ones. It reads the Log as any
// reader does, so a disk that hangs or is full delays nobody: the events wait in the Log.
type Journal struct {
	cfg     JournalConfig
	log     *Log
	earlier []Event       // the last events of earlier starts
	reading chan struct{} // see wait.RunDetached
	done    chan struct{}

	// Only run uses these.
	files   [2]ringFile
	number  uint64 // of the last line
	pos     uint64 // the number in the Log of the last event that was written
	repeats repeatCounter
	failing bool
}

// OpenJournal reads the journal's tail, and follows log until that is closed. If the previous node did not shut down
// gracefully, it adds the event "crashed". The caller must hold the directory's lock.
func OpenJournal(log *Log, cfg JournalConfig) *Journal {
	j := &Journal{cfg: cfg, log: log, reading: make(chan struct{}, 1), done: make(chan struct{})}
	if cfg.Files[0] == "" {
		close(j.done)
		return j
	}
	lines, err := load(cfg.Files)
	if err != nil {
		cfg.Logger.Warn("the journal cannot be read", "err", err)
	}
	var last []line
	for i, in := range lines {
		j.files[i] = ringFile{path: cfg.Files[i], size: fileSizes[i]}
		if len(in) > 0 {
			j.files[i].next = in[len(in)-1].end
			j.number = max(j.number, in[len(in)-1].number)
		}
		last = append(last, in[max(0, len(in)-tailLines):]...)
	}
	records := decode(sortLines(last))
	for _, r := range records {
		j.earlier = append(j.earlier, r.Event)
		j.repeats.countRepeat(r.Event) // a node that restarts in a loop repeats itself too
	}
	if len(records) > 0 {
		if e, crashed := detectCrash(records[len(records)-1], cfg); crashed {
			cfg.Logger.Info(e.Text)
			log.Add(e)
		}
	}
	logOfflineChanges(cfg.Logger, records)
	go j.run()
	return j
}

// LogChange logs an event of the audit trail.
func LogChange(log *slog.Logger, e Event, attrs ...any) {
	log.Info("audit", append([]any{"type", e.Type, "what", e.Text, "name", e.Name, "by", e.By}, attrs...)...)
}

// logOfflineChanges logs the changes that were recorded since a node last ran, since no log has them yet.
func logOfflineChanges(log *slog.Logger, records []record) {
	first := len(records)
	for first > 0 && records[first-1].Boot == "" && records[first-1].By != "" {
		first--
	}
	for _, r := range records[first:] {
		LogChange(log, r.Event, "at", r.Time)
	}
}

// UnknownBoot is JournalConfig.Boot on a system that does not tell its boots apart.
const UnknownBoot = "-"

// run has no timer while all is written and synced, so an idle node does not touch the disk.
func (j *Journal) run() {
	defer close(j.done)
	defer j.sync()
	var due <-chan time.Time
	for {
		batch, evicted, wake, closed := j.log.rareAfter(j.pos)
		err := j.write(batch, evicted)
		if err != nil && !j.failing {
			j.cfg.Logger.Warn("the journal cannot be written; its newest events are buffered in memory", "err", err)
		}
		j.failing = err != nil
		switch {
		case closed:
			return
		case due == nil && j.failing:
			due = time.After(retryDelay)
		case due == nil && len(batch) > 0:
			due = time.After(syncDelay)
		}
		select {
		case <-wake:
		case <-due:
			due = nil
			j.sync()
		}
	}
}

func (j *Journal) write(batch []numbered, evicted uint64) error {
	if evicted > j.pos && len(batch) > 0 {
		gap := Event{
			ID:   fmt.Sprintf("%s-%d", j.log.boot, evicted),
			Time: batch[0].Time,
			Type: "journal_gap",
			Text: "events are missing here: they could not be written to disk in time",
		}
		batch = slices.Insert(batch, 0, numbered{evicted, gap})
	}
	for _, e := range batch {
		e.Machine = j.cfg.Machine
		text := encode(j.number+1, record{e.Event, j.cfg.Boot})
		if !j.repeats.countRepeat(e.Event) || j.files[1].write(text, j.cfg.KeepFree) != nil {
			if err := j.files[0].write(text, j.cfg.KeepFree); err != nil {
				return err
			}
		}
		j.number++
		j.pos = e.n
	}
	return nil
}

func (j *Journal) sync() {
	for i := range j.files {
		if err := j.files[i].sync(); err != nil {
			j.cfg.Logger.Warn("sync the journal", "err", err)
		}
	}
}

// Close closes the Log, and waits until its events are on the disk. It does not wait long for a disk that
// hangs: a line that is written late can at worst tear some lines of the next node.
func (j *Journal) Close() {
	j.log.Close()
	select {
	case <-j.done:
	case <-time.After(closeTimeout):
	}
}

// Recent returns the last events of earlier starts, and the events that the Log keeps, without the
// frequent ones. It does no I/O.
func (j *Journal) Recent() []Event { return j.mergeBuffered(slices.Clone(j.earlier), time.Time{}) }

// Read returns the events from that time on, oldest first. If the disk fails, or does not respond before ctx
// is done, Read returns the error and the events that are in memory.
func (j *Journal) Read(ctx context.Context, since time.Time) (all []Event, err error) {
	if j.cfg.Files[0] != "" {
		all, err = wait.RunDetached(ctx, j.reading, func() ([]Event, error) { return ReadJournal(j.cfg.Files, since) })
	}
	if len(all) == 0 {
		all = slices.Clone(j.earlier)
	}
	return j.mergeBuffered(all, since), err
}

// mergeBuffered replaces stored events with those buffered in the Log, since some may not be written yet.
func (j *Journal) mergeBuffered(all []Event, since time.Time) []Event {
	buffered, _, _, _ := j.log.rareAfter(0)
	ids := map[string]bool{}
	for _, e := range buffered {
		ids[e.ID] = true
	}
	all = slices.DeleteFunc(all, func(e Event) bool { return strings.HasPrefix(e.ID, j.log.boot) && ids[e.ID] })
	for _, e := range buffered {
		e.Machine = j.cfg.Machine
		all = append(all, e.Event)
	}
	return slices.DeleteFunc(all, func(e Event) bool { return e.Time.Before(since) })
}

// ReadJournal returns the events in the files from that time on, oldest first. A node may write meanwhile.
func ReadJournal(files [2]string, since time.Time) (all []Event, err error) {
	lines, err := load(files)
	for _, r := range decode(sortLines(append(lines[0], lines[1]...))) {
		if !r.Time.Before(since) {
			all = append(all, r.Event)
		}
	}
	return all, err
}

// Events beyond these hourly limits go to the repeats file, where they evict only each other. So a handler that fails
// all week does not erase the record of a power cut.
const (
	maxPerName = 12 // of one type and name
	maxPerType = 60
)

type repeatCounter struct {
	hour time.Time
	seen map[[2]string]int
}

// countRepeat counts e, and reports whether it belongs in the file of repeats.
func (r *repeatCounter) countRepeat(e Event) bool {
	if hour := e.Time.Truncate(time.Hour); r.seen == nil || !hour.Equal(r.hour) {
		r.hour, r.seen = hour, map[[2]string]int{}
	}
	ofType, ofName := [2]string{e.Type}, [2]string{e.Type, "/" + e.Name}
	if r.seen[ofType] >= maxPerType || r.seen[ofName] >= maxPerName {
		return true
	}
	r.seen[ofType]++
	r.seen[ofName]++
	return false
}

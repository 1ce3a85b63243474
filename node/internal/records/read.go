package records

import (
	"archive/zip"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/text"
	"github.com/quorate/quorate/node/internal/events"
	"github.com/quorate/quorate/node/internal/incident"
)

// ErrReport is documented in package node.
var ErrReport = errors.New("node: not a report")

// An archive is untrusted input. These limits keep a small file from taking much memory or time.
const (
	maxArchiveBytes   = 256 << 20
	maxDirectoryBytes = 4 << 20 // the zip directory, which is held in memory
	maxUnpackedBytes  = 1 << 30
	maxFileBytes      = 1 << 20 // of each file but a journal
	maxJournalBytes   = 8 << 20
	maxLineBytes      = 64 << 10 // of one event
	maxTextBytes      = 2 << 10  // of a text that is kept
	maxNameBytes      = 256      // of a name, which may be shown with each event
	maxMachines       = 1000
	maxListLen        = 100 // the problems and the troubles of one machine

	// The machines share these. Each gets its part of what the machines before it have left.
	maxTotalTextBytes = 24 << 20 // the bytes of all events and problems
	maxEvents         = 64_000
)

// A Report has the fields of node.Report, which documents them.
type Report struct {
	Time     time.Time
	Cluster  string
	Machines []Machine
	Events   []events.Event

	Incidents []incident.Incident
}

// A Machine has the fields of node.ReportMachine, which documents them.
type Machine struct {
	Name     string
	ID       string
	Missing  string
	Version  string
	Time     time.Time
	Problems []problem.Problem
	Trouble  []string
	Quorate  string
}

func errNotReport(why, do string) error {
	return problem.Refuse(ErrReport, "report", "the file is not a report that this program can read", why, do)
}

const resendHint = "ask for the whole file as peer report has written it"

// An archive is a report that is being read. Nothing is ever written to a path from it.
type archive struct {
	files    map[string]*zip.File
	unpacked int

	texts, events int // what is left of maxTotalTextBytes and maxEvents
}

// A limitedReaderAt reader fails once it has read so many bytes.
type limitedReaderAt struct {
	io.ReaderAt
	left int64
}

var errLimit = errors.New("too much was read")

func (l *limitedReaderAt) ReadAt(p []byte, at int64) (int, error) {
	l.left -= int64(len(p))
	if l.left < 0 {
		return 0, errLimit
	}
	return l.ReaderAt.ReadAt(p, at)
}

// Read reads an archive. It reads what it can of a corrupt one, and reports that in Machine.Trouble.
func Read(r io.ReaderAt, size int64) (s Report, err error) {
	if size > maxArchiveBytes {
		return s, errNotReport(fmt.Sprintf("it has more than %d MiB", maxArchiveBytes>>20), "name the file that peer report has written")
	}
	from := &limitedReaderAt{r, maxDirectoryBytes}
	z, err := zip.NewReader(from, size)
	if from.left < 0 {
		return s, errNotReport("it has far more files than a report", "name the file that peer report has written")
	}
	from.left = math.MaxInt64
	if err != nil && !errors.Is(err, zip.ErrInsecurePath) {
		return s, errNotReport("it is not a zip file, or is truncated", resendHint)
	}
	a, top := archive{files: map[string]*zip.File{}, texts: maxTotalTextBytes, events: maxEvents}, ""
	for _, f := range z.File {
		name := path.Clean(strings.ReplaceAll(f.Name, `\`, "/"))
		a.files[name] = f
		if top == "" && path.Base(name) == indexName {
			top = path.Dir(name) // somebody may have unpacked it, and packed its directory again
		}
	}
	var in index
	switch err := a.decode(path.Join(top, indexName), &in); {
	case in.Format > format:
		return s, errNotReport(fmt.Sprintf("a newer version wrote it, in format %d, and this program supports %d", in.Format, format), "update this program")
	case err != nil:
		return s, errNotReport(err.Error(), resendHint)
	case in.Format != format || len(in.Machines) == 0 || len(in.Machines) > maxMachines:
		return s, errNotReport(fmt.Sprintf("%s has no format, no machine, or more than %d", indexName, maxMachines), resendHint)
	}
	s = Report{Time: in.Time, Cluster: text.Shorten(in.Cluster, maxNameBytes)}
	var journals [][]events.Event
	for i, e := range in.Machines {
		m := Machine{Name: text.Shorten(e.Name, maxNameBytes), ID: text.Shorten(e.ID, maxNameBytes), Missing: text.Shorten(e.Missing, maxTextBytes)}
		if e.Missing == "" {
			journals = append(journals, setMachine(m.Name, a.readMachine(&m, path.Join(top, e.Dir), len(in.Machines)-i)))
		}
		if a.unpacked > maxUnpackedBytes {
			return Report{}, errNotReport(fmt.Sprintf("it unpacks to more than %d MiB", maxUnpackedBytes>>20), "unpack the files that you need with unzip")
		}
		s.Machines = append(s.Machines, m)
	}
	s.Events, s.Incidents = merge(journals), incident.Find(journals)
	return s, nil
}

// readMachine fills in m from its directory, and returns its newest events. It leaves an equal share of the bounds to
// each of the remaining machines, of which it is one.
func (a *archive) readMachine(m *Machine, dir string, remaining int) (journal []events.Event) {
	record := func(err error) {
		if err != nil {
			m.Trouble = append(m.Trouble, err.Error())
		}
	}
	var v versions
	record(a.decode(path.Join(dir, versionsName), &v))
	if v.Version == "" {
		v.Version, v.Quorate = v.Quorate, ""
	}
	m.Version = text.Shorten(v.Version, maxNameBytes)
	m.Quorate = text.Shorten(v.Quorate, maxNameBytes)
	m.Time = v.Time
	share := a.texts / remaining
	fits := func(size int) bool {
		if size > share {
			return false
		}
		share, a.texts = share-size, a.texts-size
		return true
	}

	var status struct{ Problems [maxListLen]problem.Problem } // encoding/json drops the elements beyond an array's length
	record(a.decode(path.Join(dir, statusName), &status))
	for _, p := range status.Problems {
		p = problem.Problem{Code: text.Shorten(p.Code, maxNameBytes), What: text.Shorten(p.What, maxTextBytes), Why: text.Shorten(p.Why, maxTextBytes)}
		if p.What != "" && fits(len(p.Code)+len(p.What)+len(p.Why)) {
			m.Problems = append(m.Problems, p)
		}
	}
	trouble, _ := a.read(path.Join(dir, troubleName), maxListLen*maxListLen) // usually there is none
	for line := range strings.Lines(string(trouble)) {
		if len(m.Trouble) < maxListLen {
			m.Trouble = append(m.Trouble, text.Shorten(strings.TrimSpace(line), maxTextBytes))
		}
	}

	text, err := a.read(path.Join(dir, journalName), maxJournalBytes)
	record(err)
	skipped := 0
	for text = bytes.TrimSuffix(text, []byte("\n")); len(text) > 0; { // the newest first
		at := bytes.LastIndexByte(text, '\n')
		line := text[at+1:]
		text = text[:max(at, 0)]
		e, size := parseEvent(line)
		if size == 0 {
			skipped++
			continue
		}
		if len(journal) == a.events/remaining || !fits(size) {
			record(errors.New("its older events are omitted, since the report has too many"))
			break
		}
		journal = append(journal, e)
	}
	if skipped > 0 {
		record(fmt.Errorf("%d lines of %s cannot be read", skipped, journalName))
	}
	a.events -= len(journal)
	slices.Reverse(journal)
	return journal
}

// parseEvent returns the event in a line of a journal, and the bytes of its texts. These are 0 if it has none.
func parseEvent(line []byte) (e events.Event, size int) {
	if len(line) < len(time.DateTime) || len(line) > maxLineBytes {
		return e, 0
	}
	if json.Unmarshal(line, &e) != nil || e.Type == "" || e.Time.IsZero() {
		return e, 0
	}
	e.Problem, e.About = nil, slices.Clone(e.About[:min(len(e.About), events.MaxAbout)])
	for i := range e.About {
		e.About[i] = text.Shorten(e.About[i], maxNameBytes)
		size += len(e.About[i])
	}
	for _, s := range []*string{&e.ID, &e.Type, &e.Name, &e.Text, &e.Error, &e.By} {
		*s = text.Shorten(*s, maxTextBytes)
		size += len(*s)
	}
	return e, size
}

// read returns what it could read of a file, also with an error.
func (a *archive) read(name string, limit int) ([]byte, error) {
	f, base := a.files[name], path.Base(name)
	if f == nil {
		return nil, fmt.Errorf("it has no %s", base)
	}
	var content []byte
	r, err := f.Open()
	if err == nil {
		defer r.Close()
		content, err = io.ReadAll(io.LimitReader(r, int64(limit)+1))
	}
	a.unpacked += len(content)
	switch {
	case err != nil:
		err = fmt.Errorf("%s is corrupt: %w", base, err)
	case len(content) > limit:
		err = fmt.Errorf("%s has more than %d bytes", base, limit)
	}
	return content, err
}

func (a *archive) decode(name string, v any) error {
	text, err := a.read(name, maxFileBytes)
	if err == nil && json.Unmarshal(text, v) != nil {
		err = fmt.Errorf("%s is corrupt", path.Base(name))
	}
	return err
}

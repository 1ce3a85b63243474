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
	"github.com/quorate/quorate/node/internal/events"
	"github.com/quorate/quorate/node/internal/incident"
)

// ErrReport is documented in package node.
var ErrReport = errors.New("node: not a report")

// An archive comes from outside. These bounds keep a small file from taking much memory or time.
const (
	archiveMost   = 256 << 20 // the bytes of the archive
	directoryMost = 4 << 20   // of its list of files, which is all in memory
	unpackedMost  = 1 << 30   // of all that is unpacked
	fileMost      = 1 << 20   // of each file but a journal
	journalMost   = 8 << 20   // of one journal
	lineMost      = 64 << 10  // of one event
	textMost      = 2 << 10   // of a text that is kept
	nameMost      = 256       // of a name, which may be shown with each event
	machinesMost  = 1000
	listMost      = 100 // the problems and the troubles of one machine

	// The machines share these. Each gets its part of what the machines before it have left.
	textsMost  = 24 << 20 // the bytes of all events and problems
	eventsMost = 64_000
)

// A Story has the fields of node.Report, which documents them.
type Story struct {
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

func refuse(why, do string) error {
	return problem.Refuse(ErrReport, "report", "the file is not a report that this program can read", why, do)
}

const askAgain = "ask for the whole file as peer report has written it"

// An archive is a report that is being read. Nothing is ever written to a path from it.
type archive struct {
	files    map[string]*zip.File
	unpacked int

	texts, events int // what is left of textsMost and eventsMost
}

// A limited reader fails once it has read so many bytes.
type limited struct {
	io.ReaderAt
	left int64
}

var errLimit = errors.New("too much was read")

func (l *limited) ReadAt(p []byte, at int64) (int, error) {
	l.left -= int64(len(p))
	if l.left < 0 {
		return 0, errLimit
	}
	return l.ReaderAt.ReadAt(p, at)
}

// Read reads an archive. Of a damaged one it reads what it can, and says so in Machine.Trouble.
func Read(r io.ReaderAt, size int64) (s Story, err error) {
	if size > archiveMost {
		return s, refuse(fmt.Sprintf("it has more than %d MiB", archiveMost>>20), "name the file that peer report has written")
	}
	from := &limited{r, directoryMost}
	z, err := zip.NewReader(from, size)
	if from.left < 0 {
		return s, refuse("it has far more files than a report", "name the file that peer report has written")
	}
	from.left = math.MaxInt64
	if err != nil && !errors.Is(err, zip.ErrInsecurePath) {
		return s, refuse("it is not a zip file, or is truncated", askAgain)
	}
	a, top := archive{files: map[string]*zip.File{}, texts: textsMost, events: eventsMost}, ""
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
		return s, refuse(fmt.Sprintf("a newer version wrote it, in format %d, and this program supports %d", in.Format, format), "update this program")
	case err != nil:
		return s, refuse(err.Error(), askAgain)
	case in.Format != format || len(in.Machines) == 0 || len(in.Machines) > machinesMost:
		return s, refuse(fmt.Sprintf("%s has no format, no machine, or more than %d", indexName, machinesMost), askAgain)
	}
	s = Story{Time: in.Time, Cluster: brief(in.Cluster, nameMost)}
	var journals [][]events.Event
	for i, e := range in.Machines {
		m := Machine{Name: brief(e.Name, nameMost), ID: brief(e.ID, nameMost), Missing: brief(e.Missing, textMost)}
		if e.Missing == "" {
			journals = append(journals, called(m.Name, a.machine(&m, path.Join(top, e.Dir), len(in.Machines)-i)))
		}
		if a.unpacked > unpackedMost {
			return Story{}, refuse(fmt.Sprintf("it unpacks to more than %d MiB", unpackedMost>>20), "unpack the files that you need with unzip")
		}
		s.Machines = append(s.Machines, m)
	}
	s.Events, s.Incidents = merge(journals), incident.Find(journals)
	return s, nil
}

// machine fills in m from its directory, and returns its newest events. It leaves an equal share of the bounds to
// each of the remaining machines, of which it is one.
func (a *archive) machine(m *Machine, dir string, remaining int) (journal []events.Event) {
	note := func(err error) {
		if err != nil {
			m.Trouble = append(m.Trouble, err.Error())
		}
	}
	var v versions
	note(a.decode(path.Join(dir, versionsName), &v))
	if v.Version == "" {
		v.Version, v.Quorate = v.Quorate, ""
	}
	m.Version, m.Quorate, m.Time = brief(v.Version, nameMost), brief(v.Quorate, nameMost), v.Time
	share := a.texts / remaining
	fits := func(size int) bool {
		if size > share {
			return false
		}
		share, a.texts = share-size, a.texts-size
		return true
	}

	var status struct{ Problems [listMost]problem.Problem } // JSON drops what an array has no room for
	note(a.decode(path.Join(dir, statusName), &status))
	for _, p := range status.Problems {
		p = problem.Problem{Code: brief(p.Code, nameMost), What: brief(p.What, textMost), Why: brief(p.Why, textMost)}
		if p.What != "" && fits(len(p.Code)+len(p.What)+len(p.Why)) {
			m.Problems = append(m.Problems, p)
		}
	}
	trouble, _ := a.read(path.Join(dir, troubleName), listMost*listMost) // usually there is none
	for line := range strings.Lines(string(trouble)) {
		if len(m.Trouble) < listMost {
			m.Trouble = append(m.Trouble, brief(strings.TrimSpace(line), textMost))
		}
	}

	text, err := a.read(path.Join(dir, journalName), journalMost)
	note(err)
	skipped := 0
	for text = bytes.TrimSuffix(text, []byte("\n")); len(text) > 0; { // the newest first
		at := bytes.LastIndexByte(text, '\n')
		line := text[at+1:]
		text = text[:max(at, 0)]
		e, size := eventIn(line)
		if size == 0 {
			skipped++
			continue
		}
		if len(journal) == a.events/remaining || !fits(size) {
			note(errors.New("its older events are omitted, since the report has too many"))
			break
		}
		journal = append(journal, e)
	}
	if skipped > 0 {
		note(fmt.Errorf("%d lines of %s cannot be read", skipped, journalName))
	}
	a.events -= len(journal)
	slices.Reverse(journal)
	return journal
}

// eventIn returns the event in a line of a journal, and the bytes of its texts. These are 0 if it has none.
func eventIn(line []byte) (e events.Event, size int) {
	if len(line) < len(time.DateTime) || len(line) > lineMost || json.Unmarshal(line, &e) != nil || e.Type == "" || e.Time.IsZero() {
		return e, 0
	}
	e.Problem, e.About = nil, slices.Clone(e.About[:min(len(e.About), events.AboutMost)])
	for i := range e.About {
		e.About[i] = brief(e.About[i], nameMost)
		size += len(e.About[i])
	}
	for _, text := range []*string{&e.ID, &e.Type, &e.Name, &e.Text, &e.Error, &e.By} {
		*text = brief(*text, textMost)
		size += len(*text)
	}
	return e, size
}

func brief(text string, most int) string {
	if len(text) > most {
		return strings.ToValidUTF8(text[:most], "") + "…"
	}
	return text
}

// read returns what it could read of a file, also with an error.
func (a *archive) read(name string, most int) ([]byte, error) {
	f, base := a.files[name], path.Base(name)
	if f == nil {
		return nil, fmt.Errorf("it has no %s", base)
	}
	var content []byte
	r, err := f.Open()
	if err == nil {
		defer r.Close()
		content, err = io.ReadAll(io.LimitReader(r, int64(most)+1))
	}
	switch a.unpacked += len(content); {
	case err != nil:
		err = fmt.Errorf("%s is corrupt: %w", base, err)
	case len(content) > most:
		err = fmt.Errorf("%s has more than %d bytes", base, most)
	}
	return content, err
}

func (a *archive) decode(name string, v any) error {
	text, err := a.read(name, fileMost)
	if err == nil && json.Unmarshal(text, v) != nil {
		err = fmt.Errorf("%s is corrupt", path.Base(name))
	}
	return err
}

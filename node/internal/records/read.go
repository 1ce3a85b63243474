package records

import (
	"archive/zip"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path"
	"strings"
	"time"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/events"
)

// ErrReport is documented in package node.
var ErrReport = errors.New("node: not a report")

// An archive comes from outside. These bounds keep a small file from taking much memory or time.
const (
	archiveMost  = 256 << 20 // the bytes of the archive
	machinesMost = 1000
	fileMost     = 1 << 20  // the bytes of each file but a journal
	journalMost  = 8 << 20  // of one journal
	journalsMost = 64 << 20 // of all journals together; each machine gets its share, from its newest events
	unpackedMost = 1 << 30  // of all that is unpacked
	listMost     = 100      // the problems and the troubles of one machine
)

// A Story has the fields of node.Report, which documents them.
type Story struct {
	Time     time.Time
	Cluster  string
	Machines []Machine
	Events   []events.Event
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
}

func refuse(why, do string) error {
	return problem.Refuse(ErrReport, "report", "the file is not a report that this program can read", why, do)
}

const askAgain = "ask for the whole file as peer report has written it"

// An archive is a report that is being read. Nothing is ever written to a path from it.
type archive struct {
	files    map[string]*zip.File
	unpacked int
}

// Read reads an archive. Of a damaged one it reads what it can, and says so in Machine.Trouble.
func Read(r io.ReaderAt, size int64) (s Story, err error) {
	if size > archiveMost {
		return s, refuse(fmt.Sprintf("it has more than %d MiB", archiveMost>>20), "name the file that peer report has written")
	}
	z, err := zip.NewReader(r, size)
	if err != nil && !errors.Is(err, zip.ErrInsecurePath) {
		return s, refuse("it is not a zip file, or its end is cut off", askAgain)
	}
	a, top := archive{files: map[string]*zip.File{}}, ""
	for _, f := range z.File {
		name := path.Clean(strings.ReplaceAll(f.Name, `\`, "/"))
		if a.files[name] = f; top == "" && path.Base(name) == indexName {
			top = path.Dir(name) // somebody may have unpacked it, and packed its directory again
		}
	}
	var in index
	switch err := a.decode(path.Join(top, indexName), &in); {
	case in.Format > format:
		return s, refuse(fmt.Sprintf("a newer version wrote it, in format %d, and this program knows %d", in.Format, format), "update this program")
	case err != nil:
		return s, refuse(err.Error(), askAgain)
	case in.Format != format || len(in.Machines) == 0 || len(in.Machines) > machinesMost:
		return s, refuse(fmt.Sprintf("%s has no format, no machine, or more than %d", indexName, machinesMost), askAgain)
	}
	s = Story{Time: in.Time, Cluster: in.Cluster}
	var journals [][]events.Event
	for _, e := range in.Machines {
		m := Machine{Name: e.Name, ID: e.ID, Missing: e.Missing}
		if e.Missing == "" {
			journals = append(journals, called(e.Name, a.machine(&m, path.Join(top, e.Dir), journalsMost/len(in.Machines))))
		}
		if a.unpacked > unpackedMost {
			return Story{}, refuse(fmt.Sprintf("it unpacks to more than %d MiB", unpackedMost>>20), "unpack the files that you need with unzip")
		}
		s.Machines = append(s.Machines, m)
	}
	s.Events = merge(journals)
	return s, nil
}

// machine fills in m from its directory, and returns the events in the last share bytes of its journal.
func (a *archive) machine(m *Machine, dir string, share int) (journal []events.Event) {
	note := func(err error) {
		if err != nil {
			m.Trouble = append(m.Trouble, err.Error())
		}
	}
	var v versions
	note(a.decode(path.Join(dir, versionsName), &v))
	m.Version, m.Time = brief(v.Quorate), v.Time

	var status struct{ Problems [listMost]problem.Problem } // JSON drops what an array has no room for
	note(a.decode(path.Join(dir, statusName), &status))
	for _, p := range status.Problems {
		if p.What != "" {
			m.Problems = append(m.Problems, problem.Problem{Code: brief(p.Code), What: brief(p.What), Why: brief(p.Why)})
		}
	}
	trouble, _ := a.read(path.Join(dir, troubleName), listMost*listMost) // usually there is none
	for line := range strings.Lines(string(trouble)) {
		if len(m.Trouble) < listMost {
			m.Trouble = append(m.Trouble, strings.TrimSpace(line))
		}
	}

	text, err := a.read(path.Join(dir, journalName), journalMost)
	note(err)
	if len(text) > share {
		_, text, _ = bytes.Cut(text[len(text)-share:], []byte("\n"))
		note(errors.New("its older events are left out, since the report has too many"))
	}
	skipped := 0
	for line := range bytes.Lines(text) {
		var e events.Event
		if len(line) < len(time.DateTime) || json.Unmarshal(line, &e) != nil || e.Type == "" || e.Time.IsZero() {
			skipped++
			continue
		}
		journal = append(journal, e)
	}
	if skipped > 0 {
		note(fmt.Errorf("%d lines of %s cannot be read", skipped, journalName))
	}
	return journal
}

func brief(text string) string {
	const most = 1024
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
		err = fmt.Errorf("%s is damaged: %w", base, err)
	case len(content) > most:
		err = fmt.Errorf("%s has more than %d bytes", base, most)
	}
	return content, err
}

func (a *archive) decode(name string, v any) error {
	text, err := a.read(name, fileMost)
	if err == nil && json.Unmarshal(text, v) != nil {
		err = fmt.Errorf("%s is damaged", path.Base(name))
	}
	return err
}

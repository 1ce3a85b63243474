package mutant

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// An Entry is a change of the source that breaks a promise, and what must notice.
// The head of mutants.txt says how it is written.
type Entry struct {
	Name    string
	Line    int // where it stands in its list
	Promise string
	By      string // what must notice
	Hunks   []hunk
}

// hunk replaces one run of whole lines of a file by another.
type hunk struct {
	File     string
	Old, New []string
}

var nameForm = regexp.MustCompile(`^\[([a-z0-9][a-z0-9-]*)\]$`)

// Parse reads a list. word begins the line that says what must notice.
func Parse(r io.Reader, word string) ([]Entry, error) {
	var all []Entry
	seen := map[string]int{}
	fail := func(n int, format string, args ...any) ([]Entry, error) {
		return nil, fmt.Errorf("line %d: %s", n, fmt.Sprintf(format, args...))
	}
	sc := bufio.NewScanner(r)
	n := 0
	for sc.Scan() {
		n++
		line := sc.Text()
		if strings.TrimSpace(line) == "" || line[0] == '#' {
			continue
		}
		if m := nameForm.FindStringSubmatch(line); m != nil {
			if first, ok := seen[m[1]]; ok {
				return fail(n, "the name %s is taken by line %d", m[1], first)
			}
			seen[m[1]] = n
			all = append(all, Entry{Name: m[1], Line: n})
			continue
		}
		if len(all) == 0 {
			return fail(n, "an entry starts with [name]")
		}
		if err := all[len(all)-1].add(line, word); err != nil {
			return fail(n, "%v", err)
		}
	}
	if err := sc.Err(); err != nil {
		return nil, err
	}
	for _, m := range all {
		if err := m.whole(word); err != nil {
			return fail(m.Line, "%s: %v", m.Name, err)
		}
	}
	return all, nil
}

// add takes one line of an entry.
func (m *Entry) add(line, by string) error {
	switch line[0] {
	case '-', '+', ' ':
		if len(m.Hunks) == 0 {
			return fmt.Errorf("a changed line comes after its file")
		}
		h := &m.Hunks[len(m.Hunks)-1]
		if line[0] != '+' {
			h.Old = append(h.Old, line[1:])
		}
		if line[0] != '-' {
			h.New = append(h.New, line[1:])
		}
		return nil
	}
	key, value, _ := strings.Cut(line, " ")
	value = strings.TrimSpace(value)
	if value == "" {
		return fmt.Errorf("%q says nothing", key)
	}
	switch key {
	case "promise":
		m.Promise = value
	case by:
		m.By = value
	case "file":
		m.Hunks = append(m.Hunks, hunk{File: value})
	default:
		return fmt.Errorf("unknown word %q; an entry has promise, %s, file and lines that start with '-', '+' or a space", key, by)
	}
	return nil
}

func (m Entry) whole(by string) error {
	switch {
	case m.Promise == "":
		return fmt.Errorf("no promise")
	case m.By == "":
		return fmt.Errorf("no %s", by)
	case len(m.Hunks) == 0:
		return fmt.Errorf("no file")
	}
	for _, h := range m.Hunks {
		if len(h.Old) == 0 {
			return fmt.Errorf("%s: no old text (lines that start with '-' or a space)", h.File)
		}
		if strings.Join(h.Old, "\n") == strings.Join(h.New, "\n") {
			return fmt.Errorf("%s: the change changes nothing", h.File)
		}
	}
	return nil
}

// apply returns src with the hunk's old lines replaced. Lines are compared
// whole, without the white space around them, so that an entry survives a
// change of indentation; the old text must occur exactly once.
func (h hunk) apply(src string) (string, error) {
	lines := strings.Split(src, "\n")
	var at []int
	for i := 0; i+len(h.Old) <= len(lines); i++ {
		same := true
		for k, o := range h.Old {
			same = same && strings.TrimSpace(lines[i+k]) == strings.TrimSpace(o)
		}
		if same {
			at = append(at, i)
		}
	}
	if len(at) != 1 {
		return "", fmt.Errorf("%s: the old text occurs %d times, not once: %q", h.File, len(at), strings.Join(h.Old, "\n"))
	}
	var out []string
	out = append(out, lines[:at[0]]...)
	out = append(out, h.New...)
	out = append(out, lines[at[0]+len(h.Old):]...)
	return strings.Join(out, "\n"), nil
}

// Overlay writes the changed files of the module in root into dir, and the list that
// puts them over the source: what `go build -overlay` takes. The module stays as it is.
func (m Entry) Overlay(root, dir string) (list string, err error) {
	changed, err := m.change(root)
	if err != nil {
		return "", err
	}
	return writeOverlay(dir, m.Name, changed)
}

// change returns the new text of each changed file, by its path.
func (m Entry) change(root string) (map[string]string, error) {
	changed := map[string]string{}
	for _, h := range m.Hunks {
		path := filepath.Join(root, filepath.FromSlash(h.File))
		src, again := changed[path]
		if !again {
			b, err := os.ReadFile(path)
			if err != nil {
				return nil, fmt.Errorf("read the file to change: %w", err)
			}
			src = string(b)
		}
		out, err := h.apply(src)
		if err != nil {
			return nil, err
		}
		changed[path] = out
	}
	return changed, nil
}

func writeOverlay(dir, name string, changed map[string]string) (list string, err error) {
	replace := map[string]string{}
	for path, src := range changed {
		to := filepath.Join(dir, fmt.Sprintf("%s.%d.go", name, len(replace)))
		if err := os.WriteFile(to, []byte(src), 0o600); err != nil {
			return "", fmt.Errorf("write the changed file: %w", err)
		}
		replace[path] = to
	}
	text, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return "", fmt.Errorf("write the overlay: %w", err)
	}
	path := filepath.Join(dir, name+".json")
	if err := os.WriteFile(path, text, 0o600); err != nil {
		return "", fmt.Errorf("write the overlay: %w", err)
	}
	return path, nil
}

// readOverlay returns the changed files of a list that writeOverlay has written, and none for "".
func readOverlay(list string) (map[string]string, error) {
	if list == "" {
		return nil, nil
	}
	text, err := os.ReadFile(list)
	if err != nil {
		return nil, err
	}
	var overlay struct{ Replace map[string]string }
	if err := json.Unmarshal(text, &overlay); err != nil {
		return nil, err
	}
	changed := map[string]string{}
	for path, other := range overlay.Replace {
		src, err := os.ReadFile(other)
		if err != nil {
			return nil, err
		}
		changed[path] = string(src)
	}
	return changed, nil
}

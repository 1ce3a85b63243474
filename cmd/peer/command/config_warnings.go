package command

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// A remark is a warning about a configured value.
type remark struct {
	path string // of the key
	text string
	err  error // set instead of text if a new node must refuse the value; see weigh
}

func (s *settings) doubt(k key, err error) {
	s.remarks = append(s.remarks, remark{path: k.path, err: err})
}

// weigh refuses values that are almost certainly mistakes, if the node is new. A node that already
// has data gets just a warning, because it ran with this configuration before.
func (s *settings) weigh() error {
	old := hasData(s.DataDir)
	for i, r := range s.remarks {
		switch {
		case r.err != nil && !old:
			return r.err
		case r.err != nil:
			s.remarks[i] = remark{path: r.path, text: r.err.Error()}
		}
	}
	return nil
}

// notes returns the warnings about a configuration that is accepted.
func (s *settings) notes() (texts []string) {
	for _, r := range s.remarks {
		if r.err == nil {
			texts = append(texts, r.text)
		}
	}
	if note := s.quotasNote(); note != "" {
		texts = append(texts, note)
	}
	return texts
}

// hasData reports whether dir holds a node's data, or the node's pledge (its promise to form a
// particular cluster). A start that was refused leaves neither behind. If this user may not read
// dir, hasData returns true, since dir then probably belongs to a daemon.
func hasData(dir string) bool {
	if dir == "" {
		return false
	}
	if _, err := os.Stat(filepath.Join(dir, "etcd")); err == nil || errors.Is(err, fs.ErrPermission) {
		return true
	}
	state, err := os.ReadFile(filepath.Join(dir, "state.json"))
	return err == nil && bytes.Contains(state, []byte(`"pledge"`))
}

// place returns the path that the user meant by the text given; see pathOf. But if the literal path
// is already in use, such as a directory called ~, place returns that path and adds a warning.
func (s *settings) place(k key, origin, given string) string {
	path, err := pathOf(given)
	if path == given && err == nil {
		return path
	}
	used := false
	switch k.path {
	case "data_dir":
		used = hasData(given)
	case "socket":
		_, serr := os.Stat(filepath.Dir(given))
		used = serr == nil && filepath.Dir(given) != "."
	default:
		_, serr := os.Stat(given)
		used = serr == nil
	}
	if abs, aerr := filepath.Abs(given); used && aerr == nil {
		s.remarks = append(s.remarks, remark{path: k.path, text: fmt.Sprintf("%s: %s is %s, and a path with exactly that name exists; if %s was meant, stop this node, move the existing path there, and start the node again", origin, k.path, plain(abs), plain(path))})
		return abs
	}
	if err != nil {
		s.doubt(k, k.fault(origin, "is "+shown(given), err.Error()))
	}
	return path
}

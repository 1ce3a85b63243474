package store

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/quorate/quorate/internal/filekeys"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/text"
)

const (
	partSize   = 1 << 20 // files are split into parts of this size, each with its own hash
	maxEntries = 1_000_000
	maxList    = 256 << 20 // bytes
	maxPath    = 2048
	maxElement = 255 // bytes of one name in a path, as on most disks
	listHeader = `{"v":1}` + "\n"
)

// A hash is the SHA-256 of a part.
type hash = [sha256.Size]byte

// An entry is one line of a list: a file, a directory or a link.
type entry struct {
	Path  string `json:"path"`
	Dir   bool   `json:"dir,omitempty"`
	Link  string `json:"link,omitempty"`
	Exec  bool   `json:"exec,omitempty"`
	Size  int64  `json:"size,omitempty"`
	Time  int64  `json:"time,omitempty"`  // in seconds since 1970
	Parts []byte `json:"parts,omitempty"` // the hashes of its parts, one after another
}

func (e *entry) isFile() bool        { return !e.Dir && e.Link == "" }
func (e *entry) numParts() int       { return len(e.Parts) / sha256.Size }
func (e *entry) partHash(i int) hash { return hash(e.Parts[i*sha256.Size:]) }
func (e *entry) partLen(i int) int   { return int(min(partSize, e.Size-int64(i)*partSize)) }

// An identity is what two entries must have in common to be hard links to the same file.
type identity struct {
	parts string
	exec  bool
	time  int64
}

func (e *entry) identity() identity { return identity{string(e.Parts), e.Exec, e.Time} }

// A List is the manifest of a version, sorted by path. The checksum of its text ("sum") identifies the version.
type List []entry

func (l List) sort() {
	slices.SortFunc(l, func(a, b entry) int { return strings.Compare(a.Path, b.Path) })
}

// find returns the entry with that path, or nil.
func (l List) find(path string) *entry {
	if i, ok := slices.BinarySearchFunc(l, path, func(e entry, p string) int { return strings.Compare(e.Path, p) }); ok {
		return &l[i]
	}
	return nil
}

// encode returns the text of the list: a line of JSON with the format, then one for each entry.
func (l List) encode() ([]byte, error) {
	b := bytes.NewBufferString(listHeader)
	enc := json.NewEncoder(b)
	enc.SetEscapeHTML(false)
	for i := range l {
		if err := enc.Encode(&l[i]); err != nil {
			return nil, err
		}
		if b.Len() > maxList {
			return nil, errListTooLong()
		}
	}
	return b.Bytes(), nil
}

func checksum(text []byte) string {
	sum := sha256.Sum256(text)
	return hex.EncodeToString(sum[:])
}

// totals returns the bytes in the files of the list, and how many files there are.
func (l List) totals() (size int64, files int) {
	for i := range l {
		if l[i].isFile() {
			size, files = size+l[i].Size, files+1
		}
	}
	return size, files
}

// readList decodes and checks a list. Another machine may have made it.
func readList(text []byte) (List, error) {
	rest, ok := bytes.CutPrefix(text, []byte(listHeader))
	if !ok {
		return nil, errors.New("its list has a format that this release does not support: update this machine")
	}
	var l List
	for dec := json.NewDecoder(bytes.NewReader(rest)); len(l) <= maxEntries; {
		var e entry
		if err := dec.Decode(&e); err == io.EOF {
			break
		} else if err != nil {
			return nil, fmt.Errorf("read its list: %w", err)
		}
		l = append(l, e)
	}
	return l, l.check()
}

// check refuses a list if a path or link in it leads out of the version's directory, or if some
// machines could not store its files.
func (l List) check() error {
	switch {
	case len(l) == 0:
		return refuse("there are no files", "the directory or the archive is empty, perhaps since a build has failed",
			"to remove a name, use: peer files rm NAME")
	case len(l) > maxEntries:
		return errTooMany()
	}
	for i := 1; i < len(l); i++ {
		if l[i-1].Path >= l[i].Path {
			return refuseEntry(l[i].Path, "it is listed twice, or out of order")
		}
	}
	for i := range l {
		e := &l[i]
		if err := checkPath(e.Path); err != nil {
			return err
		}
		if dir := path.Dir(e.Path); dir != "." {
			if parent := l.find(dir); parent == nil || !parent.Dir {
				return refuseEntry(e.Path, "its path leads through a link or a file")
			}
		}
		switch {
		case e.Link != "" && (e.Dir || !isLocalLink(e.Path, e.Link)):
			return errLink(e)
		case !e.isFile() && (e.Size != 0 || len(e.Parts) != 0),
			e.Size < 0 || len(e.Parts)%sha256.Size != 0 || int64(e.numParts()) != e.Size/partSize+min(e.Size%partSize, 1):
			return refuseEntry(e.Path, "its number of hashes does not match its size")
		case e.Time != clampTime(e.Time):
			return refuseEntry(e.Path, "not all file systems can store its modification time")
		}
	}
	return nil
}

func checkPath(p string) error {
	switch {
	case !utf8.ValidString(p):
		return refuseEntry(p, "its name is not UTF-8")
	case !fs.ValidPath(p) || p == "." || strings.Contains(p, "\x00"):
		return refuseEntry(p, "its path leads out of the directory")
	case len(p) > maxPath || slices.ContainsFunc(strings.Split(p, "/"), func(s string) bool { return len(s) > maxElement }):
		return refuseEntry(p, fmt.Sprintf("its name is too long: a path has at most %d bytes, and each part of it %d", maxPath, maxElement))
	}
	return nil
}

// isLocalLink reports whether a link at the path at, with the target to, stays inside the version,
// whatever other links there are. For that, ".." is allowed only at the beginning of the target: a name
// before ".." could be a link to a higher directory.
func isLocalLink(at, to string) bool {
	if path.IsAbs(to) || len(to) > maxPath || strings.Contains(to, "\x00") || !utf8.ValidString(to) {
		return false
	}
	up, named := 0, false
	for part := range strings.SplitSeq(to, "/") {
		switch {
		case part == ".." && named:
			return false
		case part == "..":
			up++
		case part != "" && part != ".":
			named = true
		}
	}
	return up <= strings.Count(at, "/")
}

// clampTime limits a time to the years 1970 to 2106, which common file systems can store.
func clampTime(t int64) int64 { return min(max(t, 0), 1<<32-1) }

func refuse(what, cause, do string) error {
	return problem.Refuse(filekeys.ErrRefused, "files-refused", what, cause, do)
}

func refuseEntry(path, cause string) error {
	return refuse(fmt.Sprintf("%.255q cannot be replicated to other machines", path), cause, "fix it or leave it out, and put the directory again")
}

func errLink(e *entry) error {
	if len(e.Link) > maxPath {
		return refuseEntry(e.Path, fmt.Sprintf("it is a link whose target has more than %d bytes", maxPath))
	}
	return refuseEntry(e.Path,
		fmt.Sprintf("it is a link to %.255q; a link must stay inside the directory, and may have .. only at the beginning of its target", e.Link))
}

func errListTooLong() error {
	return refuse("the list of these files is too long",
		"their names and hashes take more than "+text.Size(maxList), "divide the files among several names")
}

func errSpecial(path string) error {
	return refuseEntry(path, "it is a device, a socket or a pipe")
}

func errTooMany() error {
	return refuse("there are too many files",
		fmt.Sprintf("a version has at most %d files, directories and links", maxEntries), "divide the files among several names")
}

package problem

import (
	"errors"
	"regexp"
	"strings"
)

// FieldMark delimits a field of the configuration in a text; see package field. No path and no quoted value contains it.
const FieldMark = "\x00"

var markedField = regexp.MustCompile(FieldMark + `([\w.]+)` + FieldMark + `([\w.]+)` + FieldMark)

// A Field is a field of node.Config that an error names.
type Field struct {
	Name string // in Go: DataDir
	Key  string // in the configuration file: data_dir
}

// Unmark returns text with the Go name of each field that it marks.
func Unmark(text string) string {
	return expandFields(text, func(f Field) string { return f.Name })
}

func expandFields(text string, name func(Field) string) string {
	if !strings.Contains(text, FieldMark) {
		return text
	}
	return markedField.ReplaceAllStringFunc(text, func(marked string) string {
		parts := strings.Split(marked, FieldMark)
		return name(Field{Name: parts[1], Key: parts[2]})
	})
}

// RenameFields returns e's problem with other names for the fields of the configuration. Values and paths that are
// spelt like a field stay as they are.
func RenameFields(e *Error, name func(Field) string) Problem {
	p := e.Problem
	for _, marked := range markedProblems(e) { // a wrapper may have added to the texts, or moved them
		for _, text := range []string{marked.What, marked.Why, marked.Do} {
			if strings.Contains(text, FieldMark) {
				r := strings.NewReplacer(Unmark(text), expandFields(text, name))
				p.What, p.Why, p.Do = r.Replace(p.What), r.Replace(p.Why), r.Replace(p.Do)
			}
		}
	}
	return p
}

// SubjectKeys returns the keys of the fields that e is about: those in What, or else those in Why and Do.
func SubjectKeys(e *Error) (keys []string) {
	var what, rest string
	for _, marked := range markedProblems(e) {
		what, rest = what+marked.What, rest+marked.Why+marked.Do
	}
	if !strings.Contains(what, FieldMark) {
		what = rest
	}
	for _, found := range markedField.FindAllStringSubmatch(what, -1) {
		keys = append(keys, found[2])
	}
	return keys
}

// markedProblems returns the problems of e and of the errors that it wraps, as they were given to Refuse.
func markedProblems(e *Error) (all []Problem) {
	for ; e != nil; e, _ = errors.AsType[*Error](e.Err) {
		all = append(all, e.marked)
	}
	return all
}

package values

import (
	"bytes"
	"cmp"
	"encoding/json"
	"slices"
	"strings"
	"unicode/utf8"
)

// A document is valid JSON with an index of its brackets. So a walk reads each byte once, at any depth, where decoding
// into json.RawMessage would read and copy it again on each level.
type document struct {
	text []byte
	ends []int32 // at the index of an opening bracket: the index after its closing one
}

// A node is one value in a document. The zero node is a value that is absent.
type node struct {
	doc        *document
	start, end int
}

const whiteSpace = " \t\r\n"

// parse returns the root of text, which must be valid JSON.
func parse(text []byte) node {
	doc := &document{text: text, ends: make([]int32, len(text))}
	var open []int
	for i := 0; i < len(text); i++ {
		switch text[i] {
		case '"':
			i = closingQuote(text, i)
		case '[', '{':
			open = append(open, i)
		case ']', '}':
			doc.ends[open[len(open)-1]] = int32(i + 1)
			open = open[:len(open)-1]
		}
	}
	return node{doc, len(text) - len(bytes.TrimLeft(text, whiteSpace)), len(bytes.TrimRight(text, whiteSpace))}
}

func (n node) exists() bool   { return n.doc != nil }
func (n node) isObject() bool { return n.exists() && n.doc.text[n.start] == '{' }
func (n node) isList() bool   { return n.exists() && n.doc.text[n.start] == '[' }

func (n node) equal(other node) bool { return bytes.Equal(n.text(), other.text()) }

func (n node) text() []byte {
	if !n.exists() {
		return nil
	}
	return n.doc.text[n.start:n.end]
}

// isZero reports whether n is absent, or the JSON of a zero value.
func (n node) isZero() bool {
	switch string(n.text()) {
	case "", "null", "false", "0", `""`, "[]", "{}", `"0001-01-01T00:00:00Z"`:
		return true
	}
	return false
}

// children returns the elements of a list, or the names and values of an object in turn.
func (n node) children() (children []node) {
	for i := n.start + 1; i < n.end-1; {
		text, end := n.doc.text, 0
		switch text[i] {
		case ',', ':', ' ', '\t', '\r', '\n':
			i++
			continue
		case '"':
			end = closingQuote(text, i) + 1
		case '[', '{':
			end = int(n.doc.ends[i])
		default:
			end = i + bytes.IndexAny(text[i:], ",]}"+whiteSpace)
		}
		children, i = append(children, node{n.doc, i, end}), end
	}
	return children
}

// An object is the members of a JSON object.
type object struct {
	names  []string // in the order of the text, each once
	values map[string]node
	folded map[string]string // the names by their foldCase; find fills it
}

// members returns no members unless n is an object. Of a repeated name, the last value counts.
func (n node) members() *object {
	o := &object{values: map[string]node{}}
	if !n.isObject() {
		return o
	}
	for pair := range slices.Chunk(n.children(), 2) {
		name := unquote(pair[0].text())
		if !o.values[name].exists() {
			o.names = append(o.names, name)
		}
		o.values[name] = pair[1]
	}
	return o
}

func unquote(text []byte) string {
	if !bytes.Contains(text, []byte(`\`)) && utf8.Valid(text) {
		return string(text[1 : len(text)-1])
	}
	var s string
	_ = json.Unmarshal(text, &s) // it is a valid string
	return s
}

// find looks up a name as package json does: exactly, or else in any case.
func (o *object) find(name string) (spelling string, found bool) {
	if o.values[name].exists() {
		return name, true
	}
	if o.folded == nil {
		o.folded = map[string]string{}
		for _, name := range o.names {
			o.folded[foldCase(name)] = name
		}
	}
	spelling, found = o.folded[foldCase(name)]
	return spelling, found
}

func foldCase(name string) string { return strings.ToLower(strings.ToUpper(name)) }

// An edit replaces the bytes from start to end of a document's text.
type edit struct {
	start, end int
	text       []byte
}

// applyEdits returns a copy of text with these edits, which must not overlap.
func applyEdits(text []byte, edits []edit) []byte {
	slices.SortFunc(edits, func(a, b edit) int { return cmp.Compare(a.start, b.start) })
	out, done := make([]byte, 0, len(text)), 0
	for _, e := range edits {
		out = append(append(out, text[done:e.start]...), e.text...)
		done = e.end
	}
	return append(out, text[done:]...)
}

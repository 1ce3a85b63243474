package values

import (
	"encoding/json"
	"reflect"
	"strings"
)

// A leaf is a part of a value that is compared whole.
type leaf struct {
	path string // the names of its fields, without positions: a marshaler may sort a list
	json string

	// essence is what a marshaler must keep of the leaf, or "". It may round a number or a time, move a text to another
	// field, and change a text's case and margins.
	essence string
	isZero  bool
}

// leavesOf returns the leaves of v, which must encode without the marshaler of its pointer.
func leavesOf(v reflect.Value) (leaves []leaf) {
	var visit func(path string, v reflect.Value, isRoot bool)
	visit = func(path string, v reflect.Value, isRoot bool) {
		t, kind := traitsOf(v.Type()), v.Kind()
		hasParts := kind >= reflect.Array && kind != reflect.String && !t.opaque && !isBytes(v)
		if hasParts && (isRoot || !t.marshals || kind == reflect.Pointer) { // a marshaler may hide a cycle
			anyPart(v, reflect.Value{}, func(field string, part, _ reflect.Value) bool {
				visit(strings.TrimSuffix(path+"."+field, "."), part, false)
				return false
			})
		} else if v.CanInterface() {
			leaves = append(leaves, newLeaf(path, v))
		}
	}
	visit("", v, true)
	return leaves
}

func isBytes(v reflect.Value) bool {
	return v.Kind() == reflect.Slice && v.Type().Elem().Kind() == reflect.Uint8
}

func newLeaf(path string, v reflect.Value) leaf {
	l := leaf{path: path, isZero: v.IsZero()}
	if !l.isZero { // omitzero may keep it from a marshaler that would panic
		text, _ := json.Marshal(v.Interface())
		l.json = string(text)
	}
	switch kind := v.Kind(); {
	case kind == reflect.String && strings.TrimSpace(v.String()) != "":
		l.essence = "text " + foldCase(strings.TrimSpace(v.String()))
	case isBytes(v) && v.Len() > 0:
		l.essence = "bytes " + l.json
	case kind == reflect.String, isBytes(v), kind == reflect.Bool && l.isZero:
		l.essence, l.isZero = path+" is empty", true
	case l.isZero, (kind == reflect.Slice || kind == reflect.Map) && v.Len() == 0:
	case traitsOf(v.Type()).hasCodec() && encodesAlike(v, reflect.Zero(v.Type())): // its own marshaler rounds it to zero
	default:
		l.essence = path + " is set"
	}
	return l
}

// findAltered returns a leaf of given that reads back from the plain form, and not from the marshaler's. It prefers one
// that has data. plainKeepsAll reports whether each leaf reads back from the plain form.
func findAltered(given, plainBack, back []leaf) (altered *leaf, plainKeepsAll bool) {
	inPlain, essences := map[leaf]bool{}, map[string]bool{"": true}
	for _, l := range plainBack {
		inPlain[l] = true
	}
	for _, l := range back {
		essences[l.essence] = true
	}
	plainKeepsAll = true
	for i, l := range given {
		plainKeepsAll = plainKeepsAll && inPlain[l]
		if inPlain[l] && !essences[l.essence] && (altered == nil || altered.isZero) {
			altered = &given[i]
		}
	}
	return altered, plainKeepsAll
}

// showsAll reports whether text has the data of all leaves as it is, and so encrypts none of them.
func showsAll(text []byte, leaves []leaf) bool {
	text, _ = json.Marshal(json.RawMessage(text)) // with the escapes of a leaf
	shown := map[string]bool{}
	eachScalar(parse(text), func(n node) { shown[string(n.text())] = true })
	for _, l := range leaves {
		if !l.isZero && !shown[l.json] {
			return false
		}
	}
	return true
}

func eachScalar(n node, visit func(node)) {
	if !n.isObject() && !n.isList() {
		visit(n)
		return
	}
	for _, child := range n.children() {
		eachScalar(child, visit)
	}
}

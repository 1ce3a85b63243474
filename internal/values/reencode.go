package values

import (
	"bytes"
	"reflect"
	"slices"
)

// ReadsAs reports whether text decodes as exactly v.
func ReadsAs[T any](text []byte, v T) bool {
	var back T
	return tryDecode(text, reflect.ValueOf(&back).Elem()) == nil && reflect.DeepEqual(back, v)
}

// EncodesAlike reports whether a and b have the same JSON, apart from nonces.
func EncodesAlike[T any](a, b T) bool {
	first, errA := Marshal(a)
	other, errB := Marshal(b)
	if errA != nil || errB != nil {
		return false
	}
	if bytes.Equal(first, other) {
		return true
	}
	second, err := Marshal(a)
	return err == nil && equalExceptNonces(parse(first), parse(second), parse(other))
}

// equalExceptNonces compares first with other, except where first differs from second, which encodes the same value.
func equalExceptNonces(first, second, other node) bool {
	switch {
	case first.isObject() && second.isObject() && other.isObject():
		a, b, c := first.members(), second.members(), other.members()
		differs := func(name string) bool { return !equalExceptNonces(a.values[name], b.values[name], c.values[name]) }
		return len(a.names) == len(c.names) && !slices.ContainsFunc(a.names, differs)
	case first.isList() && second.isList() && other.isList():
		a, b, c := first.children(), second.children(), other.children()
		if len(a) != len(b) || len(a) != len(c) {
			return false
		}
		for i := range a {
			if !equalExceptNonces(a[i], b[i], c[i]) {
				return false
			}
		}
		return true
	}
	return first.equal(other) || !first.equal(second)
}

// findRaisedFlag finds a false that text omits, and that an unmarshaler has replaced by its default. back is the value
// that text reads as. Members are counted by name, since the unmarshaler may also sort a list.
func findRaisedFlag(text []byte, given, back reflect.Value) (loss string) {
	if !mayRaiseBool(given, back, false) {
		return ""
	}
	again := tryEncodeAsIs(back)
	if again == nil || bytes.Equal(text, again) {
		return ""
	}
	counts := map[string]int{}
	eachMember(parse(text), func(name string, _ node) { counts[name]++ })
	eachMember(parse(again), func(name string, value node) {
		if string(value.text()) != "true" {
			return
		}
		if counts[name]--; counts[name] < 0 {
			loss = " would read back with " + name + " true, since omitempty or omitzero leaves out its false"
		}
	})
	return loss
}

// mayRaiseBool reports whether a bool of given is false, and may be true in back. Below a marshaler it follows no
// references, since they may form a cycle.
func mayRaiseBool(given, back reflect.Value, belowMarshaler bool) bool {
	t, kind := traitsOf(given.Type()), given.Kind()
	switch {
	case !back.IsValid(), belowMarshaler && kind != reflect.Bool && kind != reflect.Struct:
		return t.hasStructUnmarshaler
	case kind == reflect.Bool:
		return !given.Bool() && back.Bool()
	}
	belowMarshaler = belowMarshaler || t.marshals && kind != reflect.Pointer
	return anyPart(given, back, func(_ string, part, backPart reflect.Value) bool { return mayRaiseBool(part, backPart, belowMarshaler) })
}

// eachMember visits the members of all objects in n. A name has its quotes.
func eachMember(n node, visit func(name string, value node)) {
	if !n.isObject() && !n.isList() {
		return
	}
	children := n.children()
	for i, child := range children {
		if n.isObject() && i%2 == 1 {
			visit(string(children[i-1].text()), child)
		}
		eachMember(child, visit)
	}
}

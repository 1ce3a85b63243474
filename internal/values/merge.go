package values

import (
	"bytes"
	"encoding/json"
	"reflect"
	"strings"
)

// KeepUnknown returns next, the JSON of a T, with the fields of stored that T does not have, at any depth. known is
// stored after it was decoded as a T and encoded again. An element of a list keeps such fields only if it is unchanged.
//
// A T may read a name that it never writes, such as a former one, or the key "08" of a map[int]. Keeping that could undo
// the update. So if the kept fields would change what a T reads, only those of the top level are kept, or else none.
func KeepUnknown[T any](stored, known, next []byte) []byte {
	merged := merge(stored, known, next)
	if merged == nil {
		return next
	}
	if readsAlike[T](merged, next) {
		return merged
	}
	if merged := mergeTopLevel(stored, known, next); merged != nil && readsAlike[T](merged, next) {
		return merged
	}
	return next
}

// mergeTopLevel is merge without the unknown fields inside known ones.
func mergeTopLevel(stored, known, next []byte) []byte {
	s, k, n, ok := decodeAll[object](stored, known, next)
	if !ok || n == nil {
		return nil
	}
	inKnown, inNext := k.finder(), n.finder()
	for name, value := range s {
		_, wasWritten := inKnown(name)
		if _, isWritten := inNext(name); !wasWritten && !isWritten {
			n[name] = value
		}
	}
	b, _ := marshalUnescaped(n) // valid JSON cannot fail
	return b
}

func readsAlike[T any](a, b []byte) bool {
	var x, y T
	if Decode(a, &x) != nil || Decode(b, &y) != nil {
		return false
	}
	if reflect.DeepEqual(x, y) { // their encodings may differ even so, by a nonce or by the order of a map
		return true
	}
	// DeepEqual is too strict for some values, such as an empty list that is omitted like a nil one.
	a, errA := Encode(x)
	b, errB := Encode(y)
	return errA == nil && errB == nil && bytes.Equal(a, b)
}

// merge returns next with the fields that stored has and known lacks; nil if there are none to add.
func merge(stored, known, next []byte) []byte {
	if bytes.Equal(stored, known) {
		return nil
	}
	var merged any
	if s, k, n, ok := decodeAll[object](stored, known, next); ok && n != nil && mergeObjects(s, k, n) {
		merged = n
	} else if s, k, n, ok := decodeAll[[]json.RawMessage](stored, known, next); ok && len(s) == len(k) && mergeLists(s, k, n) {
		merged = n
	} else {
		return nil
	}
	b, _ := marshalUnescaped(merged) // valid JSON cannot fail
	return b
}

func decodeAll[T any](a, b, c []byte) (x, y, z T, ok bool) {
	ok = json.Unmarshal(a, &x) == nil && json.Unmarshal(b, &y) == nil && json.Unmarshal(c, &z) == nil
	return x, y, z, ok
}

type object map[string]json.RawMessage

// mergeObjects adds to next in place, and reports whether it has added anything.
func mergeObjects(stored, known, next object) (added bool) {
	inKnown, inNext := known.finder(), next.finder()
	for name, value := range stored {
		// Every string key of a map is in known as it is spelt, so only the field of a struct is ever found in another case.
		field, isKnown := inKnown(name)
		was := known[field]
		if !isKnown {
			field, isKnown = inNext(name)
			was = json.RawMessage("{}") // it was omitted as empty
		}
		switch {
		case !isKnown:
			next[name], added = value, true
		case next[field] == nil: // the update has removed it
		case field != name && stored[field] != nil: // the exact spelling counts
		default:
			if merged := merge(value, was, next[field]); merged != nil {
				next[field], added = merged, true
			}
		}
	}
	return added
}

// finder returns a function that looks up a name as package json does: exactly, or else in any case.
func (o object) finder() func(name string) (spelling string, found bool) {
	fold := func(name string) string { return strings.ToLower(strings.ToUpper(name)) }
	folded := make(map[string]string, len(o))
	for name := range o {
		folded[fold(name)] = name
	}
	return func(name string) (string, bool) {
		if o[name] != nil {
			return name, true
		}
		spelling, found := folded[fold(name)]
		return spelling, found
	}
}

// mergeLists is mergeObjects for lists. It finds an element by its value, since the update may have moved it.
func mergeLists(stored, known, next []json.RawMessage) (added bool) {
	positions := map[string][]int{}
	for i, element := range known {
		positions[string(element)] = append(positions[string(element)], i)
	}
	for i, element := range next {
		at := positions[string(element)]
		if len(at) == 0 {
			continue
		}
		positions[string(element)] = at[1:]
		if merged := merge(stored[at[0]], element, element); merged != nil {
			next[i], added = merged, true
		}
	}
	return added
}

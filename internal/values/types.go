package values

import (
	"encoding"
	"encoding/json"
	"reflect"
	"sync"
)

// typeTraits describes how package json treats a type.
type typeTraits struct {
	hasPointerCodec bool             // the type, or a part of it, satisfies isPointerCodec
	undecodable     bool             // see Undecodable
	fields          map[string][]int // of a struct; see jsonFields
}

var traitsCache sync.Map // reflect.Type → *typeTraits

func traitsOf(t reflect.Type) *typeTraits {
	if cached, ok := traitsCache.Load(t); ok {
		return cached.(*typeTraits)
	}
	traits := &typeTraits{}
	if t.Kind() == reflect.Struct {
		traits.fields = jsonFields(t)
	}
	walkType(t, map[reflect.Type]bool{}, func(part reflect.Type) bool {
		if isPointerCodec(part) {
			traits.hasPointerCodec = true
		}
		return !isMarshaler(part)
	})
	walkType(t, map[reflect.Type]bool{}, func(part reflect.Type) bool {
		if part.Kind() == reflect.Interface && part.NumMethod() > 0 {
			traits.undecodable = true
		}
		pointer := reflect.PointerTo(part)
		return !implements[json.Unmarshaler](pointer) && !implements[encoding.TextUnmarshaler](pointer)
	})
	traitsCache.Store(t, traits)
	return traits
}

// Undecodable reports whether t is or contains an interface with methods, into which JSON cannot be decoded.
func Undecodable(t reflect.Type) bool { return traitsOf(t).undecodable }

// walkType visits t and, if visit returns true, the types of the parts that package json sees.
func walkType(t reflect.Type, seen map[reflect.Type]bool, visit func(reflect.Type) bool) {
	if seen[t] || !visit(t) {
		return
	}
	seen[t] = true
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		walkType(t.Elem(), seen, visit)
	case reflect.Struct:
		for _, index := range jsonFields(t) {
			walkType(t.FieldByIndex(index).Type, seen, visit)
		}
	}
}

// isPointerCodec reports whether t has a marshaler only on its pointer, and has an unmarshaler that reads its output.
func isPointerCodec(t reflect.Type) bool {
	pointer := reflect.PointerTo(t)
	if isMarshaler(t) || !isMarshaler(pointer) {
		return false
	}
	return implements[json.Unmarshaler](pointer) || (implements[encoding.TextMarshaler](pointer) && implements[encoding.TextUnmarshaler](pointer))
}

func isMarshaler(t reflect.Type) bool {
	return implements[json.Marshaler](t) || implements[encoding.TextMarshaler](t)
}

func implements[I any](t reflect.Type) bool { return t.Implements(reflect.TypeFor[I]()) }

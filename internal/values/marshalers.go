package values

import (
	"encoding"
	"encoding/json"
	jsonv2 "encoding/json/v2"
	"reflect"
)

func marshalsJSON(t reflect.Type) bool {
	return implements[json.Marshaler](t) || implements[jsonv2.MarshalerTo](t)
}

func marshalsText(t reflect.Type) bool {
	return implements[encoding.TextMarshaler](t) || implements[encoding.TextAppender](t)
}

func unmarshalsJSON(t reflect.Type) bool {
	return implements[json.Unmarshaler](t) || implements[jsonv2.UnmarshalerFrom](t)
}

func unmarshalsText(t reflect.Type) bool { return implements[encoding.TextUnmarshaler](t) }

func isMarshaler(t reflect.Type) bool   { return marshalsJSON(t) || marshalsText(t) }
func isUnmarshaler(t reflect.Type) bool { return unmarshalsJSON(t) || unmarshalsText(t) }

// marshalerRank orders the marshalers as package json prefers them. It is 0 if t has none.
func marshalerRank(t reflect.Type) int {
	switch {
	case implements[jsonv2.MarshalerTo](t):
		return 4
	case implements[json.Marshaler](t):
		return 3
	case implements[encoding.TextAppender](t):
		return 2
	case implements[encoding.TextMarshaler](t):
		return 1
	}
	return 0
}

// hasMatchingCodec reports whether t has a marshaler and an unmarshaler that are both for JSON, or both for text.
func hasMatchingCodec(t reflect.Type) bool {
	p := reflect.PointerTo(t)
	return (marshalsJSON(p) && unmarshalsJSON(p)) || (marshalsText(p) && unmarshalsText(p))
}

// skipsKeyMarshaler reports whether t is a map whose keys package json unmarshals, but writes without their marshaler.
func skipsKeyMarshaler(t reflect.Type) bool {
	if t.Kind() != reflect.Map || !hasMatchingCodec(t.Key()) {
		return false
	}
	return t.Key().Kind() == reflect.String || !implements[encoding.TextMarshaler](t.Key())
}

func implements[I any](t reflect.Type) bool { return t.Implements(reflect.TypeFor[I]()) }

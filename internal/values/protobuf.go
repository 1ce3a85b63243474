package values

import (
	"reflect"
)

// isEmptyMessage reports whether t has only the fields that protobuf generates for every message.
func isEmptyMessage(t reflect.Type) bool {
	const generatedFields = 3 // state, unknownFields and sizeCache
	return t.Kind() == reflect.Struct && t.NumField() == generatedFields && t.Field(0).Type.Name() == "MessageState"
}

// isOpaqueMessage reports whether t is a message of protobuf's Opaque API that has fields, and no marshaler of its own.
// Its exported fields are only bookkeeping.
func isOpaqueMessage(t reflect.Type) bool {
	isGenerated := t.Kind() == reflect.Struct && t.NumField() > 0 && t.Field(0).Tag.Get("protogen") == "opaque.v1"
	return isGenerated && !isEmptyMessage(t) && !isMarshaler(reflect.PointerTo(t))
}

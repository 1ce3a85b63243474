package values

import (
	"bytes"
	"cmp"
	"encoding/json"
	"reflect"
	"strings"
)

// Package json skips a marshaler with a pointer receiver if the value is not addressable, yet it always calls the
// unmarshaler. Encoding a pointer to the whole value is no remedy: it misses the values of maps, and it would turn on
// marshalers that have no counterpart, such as those that redact. So only the parts that would be lost are encoded
// again.

// Marshal is like json.Marshal, but also calls marshalers with pointer receivers where a value needs them to
// round-trip.
func Marshal(v any) ([]byte, error) { return encoder(json.Marshal).encode(v) }

// An encoder is json.Marshal, or a variant of it.
type encoder func(any) ([]byte, error)

func (e encoder) encode(v any) ([]byte, error) {
	plain, err := e(v) // also rejects cycles
	if err != nil || v == nil {
		return plain, err
	}
	return e.repair(reflect.ValueOf(v), plain)
}

// encodePart returns the JSON of a part of a larger value, before and after repair.
func (e encoder) encodePart(v reflect.Value) (plain, repaired []byte, err error) {
	source := v
	if v.CanAddr() {
		source = v.Addr()
	}
	plain, err = e(source.Interface())
	if err != nil {
		return nil, nil, err
	}
	repaired, err = e.repair(v, plain)
	return plain, repaired, err
}

// repair takes the plain JSON of v, and replaces the parts that would not round-trip.
func (e encoder) repair(v reflect.Value, plain []byte) ([]byte, error) {
	t := v.Type()
	switch {
	case !traitsOf(t).hasPointerCodec:
		return plain, nil
	case isMarshaler(t), v.CanAddr() && isMarshaler(reflect.PointerTo(t)):
		return plain, nil
	case isPointerCodec(t):
		return e.repairCodec(v, plain)
	case string(plain) == "null":
		return plain, nil
	}
	switch t.Kind() {
	case reflect.Pointer:
		return e.repair(v.Elem(), plain)
	case reflect.Struct:
		return e.repairStruct(v, plain)
	case reflect.Map:
		return e.encodeMap(v)
	}
	return e.encodeList(v)
}

// repairCodec calls the marshaler of v, unless plain round-trips. Readers may depend on that form.
func (e encoder) repairCodec(v reflect.Value, plain []byte) ([]byte, error) {
	decoded := reflect.New(v.Type())
	decodable := tryUnmarshal(plain, decoded.Interface())
	if decodable && reflect.DeepEqual(decoded.Elem().Interface(), v.Interface()) {
		return plain, nil
	}
	pointer := reflect.New(v.Type())
	pointer.Elem().Set(v)
	custom, err := e(pointer.Interface())
	if err != nil {
		return nil, err
	}
	// DeepEqual is too strict for some values, such as times.
	if decodable && e.encodesAs(decoded.Elem(), plain) && e.encodesAs(decoded, custom) {
		return plain, nil
	}
	return custom, nil
}

// tryUnmarshal reports whether data decodes. An unmarshaler may panic on a form that its author never expected.
func tryUnmarshal(data []byte, into any) (ok bool) {
	defer func() { _ = recover() }()
	return json.Unmarshal(data, into) == nil
}

// encodesAs reports whether want is the JSON of v. A marshaler may panic on a value that was only partly decoded.
func (e encoder) encodesAs(v reflect.Value, want []byte) (ok bool) {
	defer func() { _ = recover() }()
	got, err := e(v.Interface())
	return err == nil && bytes.Equal(got, want)
}

func (e encoder) repairStruct(v reflect.Value, plain []byte) ([]byte, error) {
	var members map[string]json.RawMessage
	if err := json.Unmarshal(plain, &members); err != nil {
		return nil, err
	}
	changed := false
	for name, index := range traitsOf(v.Type()).fields {
		field, err := v.FieldByIndexErr(index)
		if err != nil || members[name] == nil || !field.CanInterface() || !traitsOf(field.Type()).hasPointerCodec {
			continue
		}
		before, after, err := e.encodePart(field)
		if err != nil {
			return nil, err
		}
		if bytes.Equal(before, members[name]) && !bytes.Equal(before, after) { // the tag option "string" has its own form
			members[name] = after
			changed = true
		}
	}
	if !changed {
		return plain, nil
	}
	return e(members)
}

func (e encoder) encodeMap(v reflect.Value) ([]byte, error) {
	members := reflect.MakeMap(reflect.MapOf(v.Type().Key(), reflect.TypeFor[json.RawMessage]()))
	for key, value := range v.Seq2() {
		_, encoded, err := e.encodePart(value)
		if err != nil {
			return nil, err
		}
		members.SetMapIndex(key, reflect.ValueOf(json.RawMessage(encoded)))
	}
	return e(members.Interface())
}

func (e encoder) encodeList(v reflect.Value) ([]byte, error) {
	elements := make([]json.RawMessage, v.Len())
	for i := range elements {
		_, encoded, err := e.encodePart(v.Index(i))
		if err != nil {
			return nil, err
		}
		elements[i] = encoded
	}
	return e(elements)
}

// jsonFields returns the index of each field of the struct type t, by its JSON name. As in package json, a field hides
// those that are embedded more deeply, and a tagged field hides an untagged one of its own depth.
func jsonFields(t reflect.Type) map[string][]int {
	fields := map[string][]int{}
	visited := map[reflect.Type]bool{t: true}
	for queue := []reflect.StructField{{Type: t}}; len(queue) > 0; queue = queue[1:] {
		for f := range queue[0].Type.Fields() {
			f.Index = append(append([]int{}, queue[0].Index...), f.Index...)
			if f.Type.Kind() == reflect.Pointer {
				f.Type = f.Type.Elem()
			}
			tag, _, _ := strings.Cut(f.Tag.Get("json"), ",")
			name := cmp.Or(tag, f.Name)
			switch {
			case f.Tag.Get("json") == "-":
			case f.Anonymous && tag == "" && f.Type.Kind() == reflect.Struct:
				if !visited[f.Type] {
					visited[f.Type] = true
					queue = append(queue, f)
				}
			case !f.IsExported():
			case fields[name] == nil, tag != "" && len(fields[name]) == len(f.Index):
				fields[name] = f.Index
			}
		}
	}
	return fields
}

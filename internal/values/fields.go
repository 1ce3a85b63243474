package values

import (
	"cmp"
	"reflect"
	"slices"
	"strings"
	"time"
)

// A field is one of a struct, or of a struct that it embeds, with its JSON name.
type field struct {
	reflect.StructField
	name     string
	indirect bool // below an embedded pointer, which package json cannot always set
	tagged   bool
	why      string // package json omits it
}

// of returns the field of v, which is zero below an embedded nil pointer.
func (f field) of(v reflect.Value) reflect.Value {
	if part, err := v.FieldByIndexErr(f.Index); err == nil {
		return part
	}
	return reflect.Zero(f.Type)
}

// jsonFields returns the fields of t, if that is a struct. As in package json, a field hides those that are embedded
// more deeply. omitted are those whose data it drops: another field of the same depth has their name, or they are
// embedded values without exported fields, such as a time.
func jsonFields(t reflect.Type) (fields, omitted []field) {
	var all []field
	depths, byName := map[reflect.Type]int{t: 0}, map[string][]field{}
	for queue := []field{{StructField: reflect.StructField{Type: t}}}; len(queue) > 0 && t.Kind() == reflect.Struct; queue = queue[1:] {
		for f := range queue[0].Type.Fields() {
			f.Index = slices.Concat(queue[0].Index, f.Index)
			target := f.Type
			if target.Kind() == reflect.Pointer {
				target = target.Elem()
			}
			tag, options, _ := strings.Cut(f.Tag.Get("json"), ",")
			taggedEmbed := f.IsExported() && slices.Contains(strings.Split(options, ","), "embed")
			name, embeds := cmp.Or(tag, f.Name), (f.Anonymous || taggedEmbed) && target.Kind() == reflect.Struct
			switch rivals := byName[name]; {
			case f.Tag.Get("json") == "-", !f.IsExported() && !embeds:
			case embeds && tag == "" && isOpaqueMessage(target):
				omitted = append(omitted, field{StructField: f, why: opaqueMessage})
			case embeds && tag == "" && isOpaqueValue(target):
				omitted = append(omitted, field{StructField: f, why: " is embedded and has no exported fields, so JSON omits it"})
			case embeds && tag == "":
				if depth, visited := depths[target]; !visited || depth == len(f.Index) {
					depths[target] = len(f.Index)
					embedded := reflect.StructField{Type: target, Index: f.Index}
					queue = append(queue, field{StructField: embedded, indirect: queue[0].indirect || target != f.Type})
				}
			case rivals == nil || len(rivals[0].Index) == len(f.Index):
				all = append(all, field{StructField: f, name: name, indirect: queue[0].indirect, tagged: tag != ""})
				byName[name] = append(rivals, all[len(all)-1])
			}
		}
	}
	for _, f := range all {
		if slices.ContainsFunc(byName[f.name], func(g field) bool { return !slices.Equal(f.Index, g.Index) && (g.tagged || !f.tagged) }) {
			f.why = " has the name of another field, so JSON omits it"
			omitted = append(omitted, f)
		} else {
			fields = append(fields, f)
		}
	}
	return fields, omitted
}

// isOpaqueValue reports whether the struct t has data, but no field that package json sees. Its marshaler, or its being
// a time, tells it from a helper that a program embeds for its methods.
func isOpaqueValue(t reflect.Type) bool {
	for f := range t.Fields() {
		if f.IsExported() || f.Anonymous {
			return false
		}
	}
	return isMarshaler(reflect.PointerTo(t)) || t.ConvertibleTo(reflect.TypeFor[time.Time]())
}

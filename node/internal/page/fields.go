package page

import (
	"context"
	"fmt"
	"reflect"
	"time"

	"github.com/quorate/quorate/node/internal/kinds"
	"github.com/quorate/quorate/recipes"
)

// defaultLayout has a column for each field.
func defaultLayout(k kinds.Kind) (l layout) {
	var fields []reflect.StructField
	for _, f := range reflect.VisibleFields(k.Type) {
		if f.IsExported() && !f.Anonymous && f.Tag.Get("json") != "-" && f.Name != "Path" { // Path is for programs
			fields, l.heads = append(fields, f), append(l.heads, f.Name)
		}
	}
	l.fill = func(ctx context.Context, c *source, s Section, now time.Time) (Section, error) {
		list, err := k.List(ctx, c.Client)
		var all []reflect.Value
		for _, one := range reflect.ValueOf(list).Seq2() {
			all = append(all, one)
		}
		return addRows(s, all, func(one reflect.Value) (row []Cell) {
			for _, f := range fields {
				row = append(row, fieldCell(one.FieldByIndex(f.Index), now))
			}
			return row
		}), err
	}
	return l
}

func fieldCell(v reflect.Value, now time.Time) Cell {
	switch x := v.Interface().(type) {
	case time.Time:
		return Moment(x, now)
	case []recipes.Contender:
		return waitersCell(x, "")
	}
	if v.Kind() == reflect.Slice || v.Kind() == reflect.Map {
		return numberCell(v.Len())
	}
	return Text(truncate(fmt.Sprint(v.Interface())))
}

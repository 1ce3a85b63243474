package session

import (
	"encoding/json"
	"reflect"
	"testing"
	"time"
)

// What is written and read without package json is what it would write and read.
func TestPlainValues(t *testing.T) {
	since := time.Date(2026, 1, 2, 3, 4, 5, 6e6, time.UTC)
	values := []Value{{}, {Owner: "a:1", Version: 1}, {Owner: "a:1", Since: since}, {Owner: "a:1", Since: since, Version: 2}}
	for _, owner := range []string{"", "a:1", "größe", `a"b`, `a\b`, "a<b", "a>b", "a&b", "a\nb", "\x7f", "\xff", `x","since":"y`} {
		for _, at := range []time.Time{since, since.Truncate(time.Second), since.In(time.FixedZone("", 3600)), since.In(time.FixedZone("", 7)), since.AddDate(9000, 0, 0)} {
			values = append(values, Value{Owner: owner, Since: at, Version: 1}, Value{Node: "0123456789abcdef", Owner: owner, Since: at, Version: 1}, Value{Node: owner, Owner: "a:1", Since: at, Version: 1})
		}
	}
	all := reflect.TypeFor[Value]()
	for i := range all.NumField() {
		v := Value{Owner: "a:1", Since: since, Version: 1}
		switch f := reflect.ValueOf(&v).Elem().Field(i); {
		case !all.Field(i).IsExported() || all.Field(i).Type == reflect.TypeFor[time.Time]():
			continue
		case f.Kind() == reflect.String:
			f.SetString("more")
		case f.Kind() == reflect.Bool:
			f.SetBool(true)
		case f.CanFloat():
			f.SetFloat(7)
		default:
			f.SetInt(7)
		}
		values = append(values, v)
	}
	fast := 0
	for _, v := range values {
		want, err := json.Marshal(v)
		got, ok := v.plain()
		if ok && (err != nil || got != string(want)) {
			t.Errorf("%+v is written as %s, want %s, %v", v, got, want, err)
		}
		if ok {
			fast++
		}
	}
	if fast == 0 {
		t.Error("nothing was written without package json")
	}

	texts := []string{``, `{}`, `{"owner":"a"}`, `{"owner":"a","since":"x","v":1}`, `{"owner":"a","since":"2026-01-02 03:04:05Z","v":1}`,
		`{"owner":"a","since":"2026-01-02T03:04:05Z","v":11}`, `{"owner":"a","shared":true,"since":"2026-01-02T03:04:05Z","v":1}`,
		`{"node":"","owner":"a","since":"2026-01-02T03:04:05Z","v":1}`, `{"node":"n","since":"2026-01-02T03:04:05Z","v":1}`,
		`{"owner":"a","since":"2026-01-02T03:04:05Z","since":"2026-01-02T03:04:06Z","v":1}`, `{"owner":"a\u0041","since":"2026-01-02T03:04:05Z","v":1}`}
	for _, v := range values {
		if b, err := json.Marshal(v); err == nil {
			texts = append(texts, string(b))
		}
	}
	fast = 0
	for _, text := range texts {
		got, ok := readPlain([]byte(text))
		if !ok {
			continue
		}
		fast++
		want := Value{raw: []byte(text)}
		if err := json.Unmarshal([]byte(text), &want); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s is read as %+v, want %+v, %v", text, got, want, err)
		}
	}
	if fast == 0 {
		t.Error("nothing was read without package json")
	}
}

//lint:file-ignore SA5008 odd tags are what this file tests

package values

import (
	"encoding/json"
	"flag"
	"fmt"
	"math"
	"os"
	"strings"
	"testing"
	"time"
)

var update = flag.Bool("update", false, "rewrite testdata/stored.txt; a changed line is a changed stored format")

// edgeValues are those at which two implementations of JSON may differ.
func edgeValues() []realValue {
	type quoted struct {
		B bool     `json:",string"`
		P *int     `json:",string"`
		S string   `json:",string"`
		L []int    `json:",string"`
		F *float64 `json:",string"`
	}
	type empty struct {
		S struct{} `json:",omitempty"`
		A [0]int   `json:",omitempty"`
		P *string  `json:",omitempty"`
		I any      `json:",omitempty"`
	}
	type oddNames struct {
		Dash   int `json:"-,"`
		Signs  int `json:"$a.b/c:<d>"`
		Space  int `json:"a b"`
		Letter int `json:"é"`
	}
	type octet byte
	return []realValue{
		of("floats", []float64{1e20, 1e21, 1e-6, 1e-7, 5e-324, math.MaxFloat64, 1.0 / 3}), of("float32s", []float32{1e21, 1e-7, math.MaxFloat32}),
		of("escapes", "\b\f\n\r\t\x1f\x7f\"\\/\u2029\U0001f600"), of("order of keys", map[string]int{"b": 1, "B": 2, "é": 3, "\U0001f600": 4, "\uff5e": 5, "": 6, "<": 7}),
		of("order of numbers", map[int]int{10: 1, 9: 2, -1: 3}), of("quoted", quoted{true, new(1), "<\"", []int{1}, nil}),
		of("omitempty", empty{P: new(""), I: ""}), of("odd names", oddNames{1, 2, 3, 4}), of("named bytes", []octet{1, 2}),
		of("raw escapes", json.RawMessage(`["\u0041\/<", "`+"\u2028"+`", "\ud800", 1E2, {"a":1,"a":2}]`)),
	}
}

// edgeTexts are stored texts that two implementations of JSON may read differently.
var edgeTexts = []string{
	`{"name":"a","NAME":"b"}`, `{"Name":"a","Name":null}`, `{"na_me":"a"}`, `{"Name":"\ud800 \ufffd"}`, "{\"Name\":\"caf\xe9\"}",
	`{"Bytes":"YQ=="}`, `{"Bytes":"Y\nQ=="}`, `{"Bytes":"YQ"}`, `{"Bytes":[97]}`, `{"Pair":[1]}`, `{"Pair":[1,2,3]}`,
	`{"N":1.0}`, `{"N":-0}`, `{"N":9223372036854775808}`, `{"Any":1e400}`, `{"Any":9007199254740993}`, `{"Map":{"a":1},"Map":{"b":2}}`,
	`{"At":"2026-01-02T3:04:05,5+01:00"}`, `{"At":null}`, `{"At":"2026-01-02"}`,
}

// Machines of one site may be built with different releases of Go, whose package json has different implementations.
// All must store the same bytes, and read the same values.
func TestStoredBytes(t *testing.T) {
	var b strings.Builder
	for _, v := range append(realValues(time.Date(2026, 1, 2, 3, 4, 5, 600, time.UTC)), edgeValues()...) {
		// The fields of a certificate change with Go.
		if text, _, asRow, _ := v.try(); asRow == nil && v.name != "Certificate" {
			fmt.Fprintf(&b, "%s: %#q\n", v.name, text)
		}
	}
	for _, text := range edgeTexts {
		var v struct {
			Name  string         `json:",omitzero"`
			Bytes []byte         `json:",omitzero"`
			Pair  [2]int         `json:",omitzero"`
			N     int64          `json:",omitzero"`
			Any   any            `json:",omitzero"`
			Map   map[string]int `json:",omitzero"`
			At    time.Time      `json:",omitzero"`
		}
		if err := Decode([]byte(text), &v); err != nil {
			fmt.Fprintf(&b, "%#q is unreadable\n", text)
		} else {
			fmt.Fprintf(&b, "%#q reads as %#q\n", text, valueOf(Encode(v)))
		}
	}
	const golden = "testdata/stored.txt"
	if *update {
		if err := os.WriteFile(golden, []byte(b.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, want := strings.Split(b.String(), "\n"), strings.Split(string(valueOf(os.ReadFile(golden))), "\n")
	for i := range min(len(got), len(want)) {
		if got[i] != want[i] {
			t.Errorf("got  %s\nwant %s", got[i], want[i])
		}
	}
	if len(got) != len(want) {
		t.Errorf("got %d lines, want %d", len(got), len(want))
	}
}

package command

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
)

// readPasted returns the values in stdin, joined by "|", and the warnings.
func readPasted(stdin string, text bool) (values, warnings string, err error) {
	p := &valueParser{noun: "item", text: text, logf: func(format string, args ...any) { warnings += fmt.Sprintf(format+"\n", args...) }}
	var vs []string
	for v, e := range p.parseLines(strings.NewReader(stdin)) {
		if err = e; err == nil {
			vs = append(vs, string(v))
		}
	}
	return strings.Join(vs, "|"), warnings, err
}

func TestPastedLines(t *testing.T) {
	for _, c := range []struct {
		stdin, want, says string
		text              bool
	}{
		{stdin: ""},
		{stdin: "one\n\ntwo words\n7\n", want: `"one"|""|"two words"|7`},
		{stdin: "\none\n", want: `""|"one"`},
		{stdin: "[INFO] up\n[  0.12] a&b\n", want: `"[INFO] up"|"[  0.12] a&b"`},
		{stdin: "\ufeff\r\n{\"n\": 1}\r\n\r\n{\"n\": 2}\r\n\r\n", want: `{"n": 1}|{"n": 2}`},
		{stdin: "{\n  \"to\": \"a\",\n  \"copies\": 2\n}\n", says: "several lines"},
		{stdin: "\ufeff\n[\r\n\r\n\t1,\r\n\t2\r\n]", says: "several lines"},
		{stdin: "{\"to\": \"a\",\n \"copies\": 2}", says: "several lines"},
		{stdin: "{\n  \"copies\": 2,\n}\n", says: "several lines"},
		{stdin: "{}\n{\n}\n", want: "{}", says: "several lines"},
		{stdin: "{\n  \"n\": 2\n}\n7", text: true, want: `"{"|"  \"n\": 2"|"}"|"7"`},
		{stdin: "log\n{\n}\n", want: `"log"|"{"|"}"`, says: "begins like JSON"},
		{stdin: "{\nword\n", want: `"{"|"word"`, says: "begins like JSON"},
		{stdin: "1\n{\"n\":", want: `1|"{\"n\":"`, says: "begins like JSON"},
		{stdin: "{'n': 1}\n", want: `"{'n': 1}"`, says: "begins like JSON"},
		{stdin: "[1,2,]\n", want: `"[1,2,]"`, says: "begins like JSON"},
		{stdin: "True\n", want: `"True"`, says: "write true"},
		{stdin: "copies: 2\n", want: `"copies: 2"`, says: "YAML"},
		{stdin: strings.Repeat("[", 20_000) + strings.Repeat("]", 20_000), says: "deep"},
		{stdin: "\n", want: `""`, says: "only empty lines"},
		{stdin: "1\ncaf\xe9\n2\n", want: "1", says: "not UTF-8"},
	} {
		got, output, err := readPasted(c.stdin, c.text)
		if err != nil {
			output += err.Error()
		}
		if got != c.want || !strings.Contains(output, c.says) || (output == "") != (c.says == "") {
			t.Errorf("%q is read as %s, and it said %q", c.stdin, got, output)
		}
	}
	if _, output, _ := readPasted(strings.Repeat("{,\n", 100), false); strings.Count(output, "\n") != maxWarnings {
		t.Errorf("output:\n%s", output)
	}
}

// Whatever comes in, only JSON goes out, and no indented document is stored in pieces.
func FuzzPasted(f *testing.F) {
	for _, seed := range []string{`{"a":[1,{"b":null}],"c":"{"}`, `[[],"x"]`, "a\n\n{\n", "\ufeff[", "// c\n1"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, stdin string) {
		p := &valueParser{logf: func(string, ...any) {}}
		for v, err := range p.parseLines(strings.NewReader(stdin)) {
			if err == nil && !json.Valid(v) {
				t.Errorf("%q gives %q", stdin, v)
			}
		}
		if doc, err := json.MarshalIndent(json.RawMessage(stdin), "", " "); err == nil && strings.Contains(string(doc), "\n") {
			if got, _, err := readPasted(string(doc), false); err == nil || got != "" {
				t.Errorf("%q is read as %s, %v", doc, got, err)
			}
		}
	})
}

// An ID can be given as it was printed.
func TestPrintedID(t *testing.T) {
	for _, id := range []string{"plain", `"quoted"`, "a\x00b", "caf\xe9", "two\nlines"} {
		if got := parseID(printable(id)); got != id {
			t.Errorf("%q is printed as %s, which names %q", id, printable(id), got)
		}
	}
}

// Control characters in names are escaped before they reach the terminal.
func TestNamesStayText(t *testing.T) {
	var output strings.Builder
	printMessage(&output, "peer", "held by %s", "a\x00\x1b[2J\r\u009bé\nb")
	if want := "peer: held by a\\x00\\x1b[2J\\r\\u009bé\npeer: b\n"; output.String() != want {
		t.Errorf("output: %q", output.String())
	}
}

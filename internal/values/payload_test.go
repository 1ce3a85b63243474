package values_test

import (
	"bytes"
	"encoding/json"
	"testing"

	"github.com/quorate/quorate/internal/values"
)

func TestEncode(t *testing.T) {
	for want, v := range map[string]any{
		`"a&b<c>"`:           "a&b<c>",
		`{"k":"\u0000&"}`:    map[string]string{"k": "\x00&"},
		`"\\u0026"`:          `\u0026`,
		"null":               json.RawMessage(nil),
		" {\"n\": 1.50}\r\n": json.RawMessage(" {\"n\": 1.50}\r\n"),
	} {
		if got, err := values.Encode(v); err != nil || string(got) != want {
			t.Errorf("%q is encoded as %q, %v", want, got, err)
		}
	}
	if got, err := values.Encode(json.RawMessage("{")); err == nil {
		t.Errorf("half an object is encoded as %q", got)
	}
}

// Any JSON comes out of a line as it went in, and earlier versions read the same value from that line.
func FuzzLine(f *testing.F) {
	for _, seed := range []string{`1`, "{\n  \"a\": \"x&y\"\n}\n", "\r\n[1,\r 2,\r\r\n\t3]\r", "\n\n\"\\r \"\r ", "{", "\r"} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, in []byte) {
		stored, err := values.Encode(json.RawMessage(in))
		if err != nil || in == nil {
			return
		}
		line := values.OneLine(stored)
		var out json.RawMessage
		if err := values.Decode(values.FromLine(line), &out); err != nil || !bytes.Equal(out, in) {
			t.Errorf("%q came out as %q, %v", in, out, err)
		}
		var want, old bytes.Buffer
		if json.Compact(&want, in) != nil || json.Compact(&old, line) != nil || want.String() != old.String() || bytes.Contains(line, []byte("\n")) {
			t.Errorf("%q is stored as %q", in, line)
		}
	})
}

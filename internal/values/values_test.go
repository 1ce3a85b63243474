package values_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"math/rand/v2"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/quorate/quorate/internal/values"
)

func nested(depth, numbers int) string {
	return strings.Repeat("[", depth) + strings.Repeat("0,", numbers-1) + "0" + strings.Repeat("]", depth)
}

type element struct {
	Value      json.RawMessage `json:"value"`
	TooDeep    bool            `json:"too_deep,omitempty"`
	At         time.Time       `json:"at,omitzero"`
	Unreadable string          `json:"unreadable,omitempty"`
}

func TestCheck(t *testing.T) {
	refused := errors.New("refused")
	if err := values.CheckDepth([]byte(nested(values.MaxDepth, 1)), refused); err != nil {
		t.Errorf("at the limit: %v", err)
	}
	if err := values.CheckDepth([]byte(nested(values.MaxDepth+1, 1)), refused); !errors.Is(err, refused) || !strings.Contains(err.Error(), "the limit is 100") {
		t.Errorf("past the limit: %v", err)
	}
}

func TestBadElementDoesNotFailList(t *testing.T) {
	deep := nested(9_999, 1) // with its element, the most that package json encodes
	line, err := values.MarshalLine([]element{{Value: []byte(deep)}, {At: time.UnixMilli(1 << 60)}, {Value: []byte("\"\xff\"")}, {Value: []byte(`{"a":1}`)}})
	var got []element
	if err := errors.Join(err, json.Unmarshal(values.Indent(line), &got)); err != nil || len(got) != 4 || !utf8.Valid(line) {
		t.Fatalf("%d elements, %v", len(got), err)
	}
	if !got[0].TooDeep || string(got[0].Value) != `"`+deep+`"` || got[1].Unreadable == "" || got[3].TooDeep {
		t.Errorf("%.200s … %s", line, line[len(line)-200:])
	}
	if one, _ := values.MarshalLine(element{Value: []byte(deep)}); string(one) != `{"value":`+deep+`}` {
		t.Errorf("a single value was changed: %.50s", one)
	}
}

// An earlier version stored up to 10,000 levels. Such a value still reads back, and the list around it still prints.
func TestDeepestStoredValue(t *testing.T) {
	deep := nested(10_000, 1)
	var stored json.RawMessage
	if err := values.Decode([]byte(deep), &stored); err != nil || string(stored) != deep {
		t.Fatalf("read %d of %d bytes: %v", len(stored), len(deep), err)
	}
	line, err := values.MarshalLine([]element{{Value: stored}, {Value: []byte("1")}})
	var got []element
	if err := errors.Join(err, json.Unmarshal(line, &got)); err != nil || len(got) != 2 {
		t.Fatalf("%d elements, %v", len(got), err)
	}
	if marked := got[0].TooDeep || got[0].Unreadable != ""; !marked || string(got[1].Value) != "1" { // package json cannot encode it
		t.Errorf("%.200s", line)
	}
}

// randomValue returns a random value.
func randomValue(r *rand.Rand, depth int) string {
	if depth == 0 {
		return []string{`0`, `-1.5e300`, `null`, `""`, `"[{"`, `"\\"`, `"\"],:"`, `"<é> \u0000"`, `[]`, `{ }`}[r.IntN(10)]
	}
	parts := []string{randomValue(r, depth-1)}
	for range r.IntN(3) {
		parts = append(parts, randomValue(r, r.IntN(min(depth, 2))))
	}
	r.Shuffle(len(parts), func(i, j int) { parts[i], parts[j] = parts[j], parts[i] })
	if r.IntN(2) == 0 {
		return "[" + strings.Join(parts, ",\n") + " ]"
	}
	return `{"}": ` + strings.Join(parts, `,"k":`) + "}"
}

// depthOf is Depth by the tokens of package json.
func depthOf(text []byte) (maxDepth int) {
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	for depth := 0; ; maxDepth = max(maxDepth, depth) {
		switch token, err := d.Token(); {
		case err != nil:
			return maxDepth
		case token == json.Delim('['), token == json.Delim('{'):
			depth++
		case token == json.Delim(']'), token == json.Delim('}'):
			depth--
		}
	}
}

func FuzzValues(f *testing.F) {
	r := rand.New(rand.NewPCG(1, 2))
	for i := range 150 {
		v := randomValue(r, i)
		f.Add([]byte(v))
		f.Add([]byte(v[:r.IntN(len(v))]))
	}
	f.Add([]byte(nested(2000, 10_000)))
	f.Add([]byte("[" + nested(values.MaxDepth, 1) + `,"` + strings.Repeat("x", 10_000) + `"]`))
	f.Add([]byte(nested(values.MaxDepth, 10_000)))
	f.Add([]byte("[" + strings.Repeat("[0],", 10_000) + "0]"))
	f.Fuzz(func(t *testing.T, text []byte) {
		depth := values.Depth(text)
		var flat, back bytes.Buffer
		if json.Compact(&flat, text) != nil || !utf8.Valid(text) {
			return
		}
		if want := depthOf(text); depth != want {
			t.Fatalf("depth %d, want %d", depth, want)
		}
		wide := values.Indent(text)
		if len(wide) > 8*len(text)+4096 {
			t.Fatalf("%d bytes became %d", len(text), len(wide))
		}
		if err := json.Compact(&back, wide); err != nil || !bytes.Equal(back.Bytes(), flat.Bytes()) {
			t.Fatalf("indenting changed the value: %v", err)
		}
		back.Reset()
		if depth > values.MaxDepth && !bytes.Equal(wide, flat.Bytes()) {
			t.Fatalf("a value of depth %d is not compact", depth)
		}
		if len(text) < 1000 && json.Indent(&back, flat.Bytes(), "", "  ") == nil && back.Len() < 4096 && !bytes.Equal(back.Bytes(), wide) {
			t.Fatalf("indented as\n%s\nwant\n%s", wide, &back)
		}
		line, err := values.MarshalLine([]element{{Value: text}, {Value: []byte("7")}})
		var got []element
		if err := errors.Join(err, json.Unmarshal(line, &got)); err != nil || len(got) != 2 || got[0].TooDeep != (depth > values.MaxDepth) {
			t.Fatalf("the list is invalid: %v", err)
		}
		value := string(got[0].Value)
		if got[0].TooDeep {
			json.Unmarshal(got[0].Value, &value)
		}
		if value != flat.String() {
			t.Fatalf("in a list the value is %.100s", value)
		}
	})
}

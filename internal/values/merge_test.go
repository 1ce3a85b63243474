package values

import (
	"crypto/rand"
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

// updateAs changes stored as a build does that knows only T.
func updateAs[T any](stored string, change func(*T)) (merged, next string, err error) {
	var v T
	if err := Decode([]byte(stored), &v); err != nil {
		return "", "", err
	}
	known, err := Encode(v)
	if err != nil {
		return "", "", err
	}
	change(&v)
	b, err := Encode(v)
	return string(KeepUnknown[T]([]byte(stored), known, b)), string(b), err
}

func wantUpdate[T any](t *testing.T, stored string, change func(*T), want string) {
	t.Helper()
	got, _, err := updateAs(stored, change)
	if got = regexp.MustCompile(`nonce[A-Z2-7]+`).ReplaceAllString(got, "nonce"); got != want || err != nil {
		t.Errorf("%s became\n%s, want\n%s; %v", stored, got, want, err)
	}
}

type mergedPart struct {
	City string `json:",omitempty"`
}

type mergedValue struct {
	Name   string                `json:",omitempty"`
	Inline mergedPart            `json:",omitzero"`
	P      *mergedPart           `json:",omitempty"`
	M      map[string]mergedPart `json:",omitempty"`
	L      []mergedPart          `json:",omitempty"`
	At     time.Time             `json:",omitzero"`
	Raw    json.RawMessage       `json:",omitempty"`
	Hidden string                `json:"-"`
}

var mergeCases = []struct {
	stored string
	change func(*mergedValue)
	want   string
}{
	{`{"Name":"a"}`, func(v *mergedValue) { v.Name = "<b>" }, `{"Name":"<b>"}`},
	{`{"name":"a","New":9007199254740993,"Huge":1e400,"Hidden":"<s>"}`, func(v *mergedValue) { v.Name = "" }, `{"Hidden":"<s>","Huge":1e400,"New":9007199254740993}`},
	{`{"p":{"City":"x","Zip":null}}`, func(v *mergedValue) { v.P.City = "y" }, `{"P":{"City":"y","Zip":null}}`},
	{`{"P":{"City":"x","Zip":1},"M":{"a":{"Zip":1}},"New":1}`, func(v *mergedValue) { *v = mergedValue{} }, `{"New":1}`},
	{`{"Inline":{"Zip":1}}`, func(v *mergedValue) { v.Name = "a" }, `{"Inline":{"Zip":1},"Name":"a"}`},
	{`{"inline":{"Zip":1}}`, func(v *mergedValue) { v.Inline.City = "x" }, `{"Inline":{"City":"x","Zip":1}}`},
	{`{"M":{"a":{"Zip":1},"b":{"Zip":2}}}`, func(v *mergedValue) { delete(v.M, "a") }, `{"M":{"b":{"Zip":2}}}`},
	{`{"M":{"bob":{"Admin":true},"Bob":{}}}`, func(v *mergedValue) { delete(v.M, "bob") }, `{"M":{"Bob":{}}}`},
	{`{"M":{"bob":{"Admin":true}}}`, func(v *mergedValue) { v.M = map[string]mergedPart{"Bob": {}} }, `{"M":{"Bob":{}}}`},
	{`{"L":[{"City":"a","X":1},{"City":"b","X":2},{"City":"c","X":3}]}`, func(v *mergedValue) { v.L = []mergedPart{v.L[1], {"d"}} },
		`{"L":[{"City":"b","X":2},{"City":"d"}]}`},
	{`{"L":[{"X":1},{"X":2}]}`, func(v *mergedValue) { v.L = append(v.L, mergedPart{}) }, `{"L":[{"X":1},{"X":2},{}]}`},
	{`{"At": "2020-01-01T00:00:00+00:00", "L": [], "New": 1}`, func(v *mergedValue) { v.Name = "a" }, `{"At":"2020-01-01T00:00:00Z","L":[],"Name":"a","New":1}`},
	{`{"Raw":{"b": 1, "a": 2},"New":1}`, func(v *mergedValue) { v.Raw = []byte(`{"z":1,"b":2}`) }, `{"New":1,"Raw":{"z":1,"b":2}}`},
}

func TestKeepUnknown(t *testing.T) {
	for _, c := range mergeCases {
		wantUpdate(t, c.stored, c.change, c.want)
	}
	wantUpdate(t, `{"a":{"City":"x","Zip":1},"b":{}}`, func(m *map[string]mergedPart) { delete(*m, "b") }, `{"a":{"City":"x","Zip":1}}`)
	wantUpdate(t, `{"City":"x","Zip":1}`, func(p **mergedPart) { *p = nil }, `null`)
	wantUpdate(t, `{"a": 1}`, func(raw *json.RawMessage) { *raw = []byte(`{"b": 1}`) }, `{"b": 1}`)
}

// sealed has a fresh nonce in each encoding.
type sealed string

func (s sealed) MarshalText() ([]byte, error) {
	return []byte("nonce" + rand.Text() + ":" + string(s)), nil
}

func (s *sealed) UnmarshalText(b []byte) error {
	_, text, _ := strings.Cut(string(b), ":")
	*s = sealed(text)
	return nil
}

// roleSet is encoded in the order of its map.
type roleSet map[string]bool

func (s roleSet) MarshalJSON() ([]byte, error) { return json.Marshal(slices.Collect(maps.Keys(s))) }

func (s *roleSet) UnmarshalJSON(b []byte) error {
	var roles []string
	err := json.Unmarshal(b, &roles)
	*s = roleSet{}
	for _, r := range roles {
		(*s)[r] = true
	}
	return err
}

// renamed still reads its former name.
type renamed struct{ New string }

func (r *renamed) UnmarshalJSON(b []byte) error {
	var v struct{ New, Old string }
	err := json.Unmarshal(b, &v)
	r.New = v.New
	if v.Old != "" {
		r.New = v.Old
	}
	return err
}

func TestKeepUnknownWithMarshalers(t *testing.T) {
	type secret struct{ Key sealed }
	wantUpdate(t, `{"Key":"nonceA:k","New":1}`, func(v *secret) { v.Key = "l" }, `{"Key":"nonce:l","New":1}`)
	type user struct{ Roles roleSet }
	for range 10 {
		if got, _, _ := updateAs(`{"Roles":["r","w","x","y"],"New":1}`, func(v *user) { v.Roles["z"] = true }); !strings.Contains(got, `"New":1`) {
			t.Errorf("got %s", got)
		}
	}
	wantUpdate(t, `{"Old":"a"}`, func(v *renamed) { v.New = "b" }, `{"New":"b"}`)
	type nested struct {
		Pool  renamed     `json:",omitzero"`
		Hours map[int]int `json:",omitempty"`
	}
	wantUpdate(t, `{"Pool":{"Old":"a"},"Newer":1}`, func(v *nested) { v.Pool.New = "b" }, `{"Newer":1,"Pool":{"New":"b"}}`)
	wantUpdate(t, `{"Hours":{"08":1,"12":2},"Newer":1}`, func(v *nested) { delete(v.Hours, 8) }, `{"Hours":{"12":2},"Newer":1}`)
}

// Whatever is stored, the merge never changes what the updating build reads.
func FuzzKeepUnknown(f *testing.F) {
	for _, c := range mergeCases {
		f.Add(c.stored, c.want)
	}
	f.Fuzz(func(t *testing.T, stored, update string) {
		merged, next, err := updateAs(stored, func(v *mergedValue) { json.Unmarshal([]byte(update), v) })
		if err != nil {
			t.Skip()
		}
		_, got, err := updateAs(merged, func(*mergedValue) {})
		_, want, _ := updateAs(next, func(*mergedValue) {})
		if err != nil || got != want {
			t.Errorf("%s reads as %s, want %s; %v", merged, got, want, err)
		}
	})
}

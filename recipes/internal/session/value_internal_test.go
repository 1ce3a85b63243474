package session

import (
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

func TestClaimValues(t *testing.T) {
	for in, want := range map[string]Value{
		``:                                {},
		`not JSON`:                        {},
		`[1]`:                             {},
		`{"owner":"a:1","v":1}`:           {Version: 1, Owner: "a:1"},
		`{"v":"odd","owner":"a:1"}`:       {Owner: "a:1"},
		`{"owner":"b","shared":7,"v":99}`: {Version: 99, Owner: "b"},
		`{"owner":"b","news":7,"v":99}`:   {Version: 99, Owner: "b"},
	} {
		got := decodeClaim([]byte(in))
		if got.Version != want.Version || got.Owner != want.Owner {
			t.Errorf("%q: %+v", in, got)
		}
	}
	const newer = `{"nested":{"a":[1,2]},"news":7,"owner":"b","v":99}`
	v := decodeClaim([]byte(newer))
	v.Owner = "c"
	if got := v.Encode(); got != strings.Replace(newer, `"b"`, `"c"`, 1) {
		t.Errorf("a newer build's fields were not kept: %s", got)
	}
}

// Values round-trip, including binary ones and the fields of a newer build.
func TestCandidateValues(t *testing.T) {
	for _, want := range []Text{"", "größe", "{}", `{"base64":"AA=="}`, "\xff\x00"} {
		if got := decodeClaim([]byte(Value{Value: want}.Encode())); got.Value != want {
			t.Errorf("%q came back as %q", want, got.Value)
		}
	}
	v := decodeClaim([]byte(`{"owner":"b","priority":"high","term":{"a":1},"v":2,"value":"old"}`))
	v.Value = "new"
	if got, want := v.Encode(), `{"owner":"b","priority":"high","term":{"a":1},"v":2,"value":"new"}`; got != want {
		t.Errorf("written over: %s, want %s", got, want)
	}
}

// etcd's own Election keeps the application's value as it is, whatever that is.
func TestForeignCandidate(t *testing.T) {
	const value = `{"priority":7,"heir":9}`
	e := EntryOf(&mvccpb.KeyValue{Key: []byte("/quorate/v1/election/x/694d8a1b2c3d4e5f"), Value: []byte(value)})
	if v := e.Value; v.Value != value || v.Priority != 0 || v.Successor != 0 {
		t.Errorf("%+v", v)
	}
}

//go:build full

package recipes

import "testing"

// Known fields are read from foreign and newer formats.
func TestInstanceValues(t *testing.T) {
	for in, want := range map[string]Instance{
		`{"addr":"a:1","id":"x","news":{"a":1},"v":99,"weight":5}`: {ID: "x", Addr: "a:1", Weight: 5},
		`{"addr":"a:1","v":1}`:                          {ID: "last", Addr: "a:1", Weight: 1},
		`{"addr":"a:1","weight":-7}`:                    {ID: "last", Addr: "a:1", Weight: 1},
		`{"addr":"a:1","weight":9999999999}`:            {ID: "last", Addr: "a:1", Weight: MaxWeight},
		`{"Op":0,"Addr":"a:1","Metadata":null}`:         {ID: "last", Addr: "a:1", Weight: 1},
		`{"Op":0,"Addr":"a:1","Metadata":[1,"x"]}`:      {ID: "last", Addr: "a:1", Weight: 1, Metadata: map[string]string{"metadata": `[1,"x"]`}},
		`{"addr":"a:1","metadata":{"k":"v","n":[1,2]}}`: {ID: "last", Addr: "a:1", Weight: 1, Metadata: map[string]string{"k": "v", "n": "[1,2]"}},
	} {
		if got, ok := decodeInstance("", "last", []byte(in)); !ok || !got.equal(want) {
			t.Errorf("%s: %+v, %v", in, got, ok)
		}
	}
	for _, in := range []string{``, `x`, `[]`, `{}`, `{"id":"x"}`, `{"addr":7}`} {
		if got, ok := decodeInstance("", "last", []byte(in)); ok {
			t.Errorf("%q is an instance: %+v", in, got)
		}
	}
}

func FuzzInstance(f *testing.F) {
	f.Add([]byte(`{"addr":"a:1","id":"x","metadata":{"k":"v"},"v":1,"weight":5,"zone":"z"}`))
	f.Add([]byte(`{"Op":0,"Addr":"a:1","Metadata":[1,"x"]}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		in, ok := decodeInstance("s", "last", b)
		if !ok {
			return
		}
		if again, ok := decodeInstance("s", "last", []byte(in.encode())); !ok || !again.equal(in) {
			t.Errorf("%q: %+v, then %+v", b, in, again)
		}
	})
}

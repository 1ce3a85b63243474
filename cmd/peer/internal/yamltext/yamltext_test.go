package yamltext

import "testing"

func TestScalar(t *testing.T) {
	for s, want := range map[string]string{
		"shop": "shop", "/var/lib/peer": "/var/lib/peer", "10.0.0.1": "10.0.0.1", "": `""`, "Null": `"Null"`, "true": `"true"`,
		"12": `"12"`, "2027-01-05": `"2027-01-05"`, "-a": `"-a"`, "a: b": `"a: b"`, "a\n\xff": `"a\n` + "\ufffd" + `"`,
	} {
		if got := Scalar(s); got != want {
			t.Errorf("%q: %s, want %s", s, got, want)
		}
	}
}

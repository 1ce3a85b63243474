package command

import (
	"encoding/json"
	"strings"
	"testing"
)

// Structured values in a notation other than JSON are rejected. Unambiguous text stays text.
func TestMistakenValues(t *testing.T) {
	for _, tt := range []struct{ value, file, says string }{
		{"// limits of the gateway\n{\"rps\": 100}", "", "JSON with a comment"},
		{"# limits\n{\"rps\": 100}\n", "limits.json", "JSON with a comment"},
		{"/* a\n b */ [1, 2]", "", "JSON with a comment"},
		{"// one\n// two\n{\"rps\": 100, // a second\n \"burst\": 5,}", "", "JSON with a comment"},
		{"# how many\n5", "", "JSON with a comment"},
		{"{\"rps\": 100} // more", "", "begins like JSON"},
		{"True", "", "write true"},
		{"FALSE\n", "", "write false"},
		{"None", "", "write null"},
		{"undefined", "", "write null"},
		{"NaN", "", "not a number in JSON"},
		{".5", "", "digits on both sides"},
		{"'{\"rps\": 100}'", "", "outer quotes"},
		{"rps: 100\nburst: 20\n", "limits.yaml", "is YAML"},
		{"rps: 100\nburst: 20\n", "", "is YAML"},
		{"rps: 100", "", "is YAML"},
		{"---\nservers:\n  - a\n  - b\n", "", "is YAML"},
		{"- 1\n- 2\n", "", "is YAML"},
		{"name: box", "x.yml", "is YAML"},
		{"rps = 100", "limits.json", "is not JSON"},

		{"ok", "", ""}, {"on", "", ""}, {"none", "", ""}, {"null and void", "", ""}, {"eu-west-1", "", ""},
		{"10.0.0.1:80", "", ""}, {"https://acme.example/?a=b#c", "", ""}, {"007", "", ""}, {"+49 30 1234", "", ""}, {"1.2.3", "", ""}, {"12:30", "", ""},
		{"Error: disk full", "", ""}, {"Dear all: the house is closed on 24 December", "", ""}, {"note: remember the milk", "", ""},
		{"user app;\n\tport 80;\n", "app.conf", ""}, {"# a comment\n[section]\nx = 1\n", "app.ini", ""},
		{"# global\n{\n\temail a@b.example\n}\n", "Caddyfile", ""},
		{"#!/bin/sh\necho hello\n", "", ""}, {"#tag", "", ""}, {"// TODO", "", ""}, {"*/5 * * * *", "", ""}, {"it's 'quoted'", "", ""},
		{"---\ntitle: x\nby: y\n---\n# Hello\n", "page.md", ""}, {"- milk\n- bread\n", "", ""},
		{"-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----\n", "", ""},
	} {
		v, err := jsonOf([]byte(tt.value), tt.file, false)
		if tt.says == "" {
			if want, _ := json.Marshal(tt.value); err != nil || string(v) != string(want) {
				t.Errorf("%q became %s, %v", tt.value, v, err)
			}
			continue
		}
		if err == nil || !strings.Contains(err.Error(), tt.says) || !strings.Contains(err.Error(), "--text") {
			t.Errorf("%q became %s, %v; want %s", tt.value, v, err, tt.says)
		}
		if v, err := jsonOf([]byte(tt.value), tt.file, true); err != nil || v[0] != '"' {
			t.Errorf("%q as text became %s, %v", tt.value, v, err)
		}
	}
}

// White space is valid with --text. An empty value is always an error.
func TestBlankValues(t *testing.T) {
	for _, tt := range []struct {
		value string
		text  bool
		want  string
	}{{" ", true, `" "`}, {"\n", true, `"\n"`}, {`""`, false, `""`}, {" ", false, ""}, {"", false, ""}, {"", true, ""}} {
		if v, err := jsonOf([]byte(tt.value), "", tt.text); string(v) != tt.want || (err == nil) != (tt.want != "") {
			t.Errorf("%q, as text %t: %s, %v; want %s", tt.value, tt.text, v, err, tt.want)
		}
	}
}

// Whatever is given, the value is JSON, or there is an error.
func FuzzSettingValue(f *testing.F) {
	for _, s := range []string{"", "// x\n{", "/*", "a: &a [*a]", "- {", "'", "5"} {
		f.Add(s, false)
	}
	f.Fuzz(func(t *testing.T, s string, text bool) {
		if v, err := jsonOf([]byte(s), "", text); (err == nil) != json.Valid(v) {
			t.Errorf("%q became %q, %v", s, v, err)
		}
	})
}

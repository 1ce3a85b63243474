package command

import (
	"bytes"
	"encoding/json"
	"runtime/debug"
	"strings"
	"testing"
	"time"

	"github.com/urfave/cli/v2"
	"go.yaml.in/yaml/v3"

	"github.com/quorate/quorate/node"
)

func TestEventLine(t *testing.T) {
	at := time.Date(2026, 3, 4, 5, 6, 7, 8e6, time.Local)
	got := eventLine(node.Event{Time: at, Type: "lock_acquired", Name: "vip", Text: "held\nnow", Fence: 7})
	if want := `Mar  4 05:06:07.008  lock_acquired     vip: "held\nnow" (fence 7)`; got != want {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}

// In a product's binary Quorate is a dependency, and the main module's version
// and revision are not ours.
func TestBuild(t *testing.T) {
	own := &debug.BuildInfo{
		Main:     debug.Module{Path: modulePath, Version: "v1.2.3"},
		Settings: []debug.BuildSetting{{Key: "vcs.revision", Value: "abc"}, {Key: "vcs.modified", Value: "true"}},
	}
	theirs := &debug.BuildInfo{
		Main:     debug.Module{Path: "acme", Version: "v9.0.0"},
		Deps:     []*debug.Module{{Path: modulePath, Version: "v1.2.3"}},
		Settings: own.Settings,
	}
	replaced := &debug.BuildInfo{Deps: []*debug.Module{{Path: modulePath, Version: "v1.2.3", Replace: &debug.Module{Path: "../"}}}}
	for _, tt := range []struct {
		info                        *debug.BuildInfo
		version, revision, contains string
	}{
		{own, "v1.2.3", "abc", "revision abc with changes\n"},
		{theirs, "v1.2.3", "", "etcd 3."},
		{replaced, "(devel)", "", "go1."},
		{nil, "(devel)", "", "go1."},
	} {
		b := buildOf(tt.info)
		if b.Version != tt.version || b.Revision != tt.revision || b.Quorate != node.QuorateVersion() || !strings.Contains(b.String(), tt.contains) {
			t.Errorf("got %+v: %s", b, b)
		}
	}
}

func TestReservedKeys(t *testing.T) {
	c := &call{}
	for _, tt := range []struct {
		key    string
		prefix bool
		ok     bool
	}{
		{"a", false, true}, {"/quorate", false, true}, {"/quorated/x", true, true}, {"a", true, true}, {"/quorate/v1", false, false},
		{"/quorate/", false, false}, {"/quorate/v1/lock/", true, false}, {"/quorate", true, false}, {"/", true, false}, {"", true, false},
	} {
		if err := c.rejectReserved(tt.key, tt.prefix); (err == nil) != tt.ok {
			t.Errorf("%q, prefix %v: %v", tt.key, tt.prefix, err)
		}
	}
}

// Names and items may be anything, and one that is odd must not hide the others.
func TestYAML(t *testing.T) {
	for _, text := range []string{
		`"a\u007fb"`, "\"a\x7fb\"", "\"\u0080\uffff\"", `"\ud83d\ude00 \/"`, `"a\n\tb\n"`, `"\ta\nb"`, `"a\rb"`, `" a\n"`,
		`"yes"`, `"12:30:00"`, `"1"`, `""`, `"<<"`, `"2026-01-02"`, `null`, `true`, `{}`, `[]`,
		`{"` + strings.Repeat("k", 2000) + `":1}`, `{"<<":[1,{"\t\n":-1.5}]}`,
	} {
		var out bytes.Buffer
		c := &call{app: &cli.App{Writer: &out}}
		if err := c.yaml(map[string]any{"value": json.RawMessage(text)}); err != nil {
			t.Errorf("%.80s: %v", text, err)
			continue
		}
		var got struct{ Value any }
		if err := yaml.Unmarshal(out.Bytes(), &got); err != nil {
			t.Errorf("%.80s: %v in\n%.200s", text, err, &out)
			continue
		}
		var want any
		json.Unmarshal([]byte(text), &want)
		a, _ := json.Marshal(want)
		if b, _ := json.Marshal(got.Value); !bytes.Equal(a, b) {
			t.Errorf("%.80s became %.80s in\n%.200s", a, b, &out)
		}
	}
	var out bytes.Buffer
	c := &call{app: &cli.App{Writer: &out}}
	c.yaml(json.RawMessage(`{"b":[123456789012345678901234567890,1.0],"a":[{"c":"d","e":[]}]}`))
	if want := "a:\n- c: d\n  e: []\nb:\n- 123456789012345678901234567890\n- 1.0\n"; out.String() != want {
		t.Errorf("got\n%s\nwant\n%s", &out, want)
	}
}

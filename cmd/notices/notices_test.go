package main

import (
	"bytes"
	"os"
	"os/exec"
	"strings"
	"testing"
	"testing/fstest"
)

func TestProduct(t *testing.T) {
	product := fstest.MapFS{}
	for name, text := range map[string]string{
		"go.mod":                "module acme\ngo 1.27\nrequire (\nlib v1.0.0\nbare v1.0.0\n)\nreplace lib => ./lib\nreplace bare => ./bare\n",
		"main.go":               "package main\nimport (_ \"lib/copied\"; _ \"bare\")\nfunc main() {}\n",
		"LICENSE":               "unwanted: the product's own",
		"lib/go.mod":            "module lib\n",
		"lib/LICENSE.md":        "terms of lib",
		"lib/NOTICE":            "notice of lib",
		"lib/copied/license.go": "package copied // unwanted: code\n",
		"lib/copied/COPYING":    "terms of copied code",
		"lib/unused/LICENSE":    "unwanted: not linked",
		"bare/go.mod":           "module bare\n",
		"bare/bare.go":          "package bare\n",
	} {
		product[name] = &fstest.MapFile{Data: []byte(text)}
	}
	dir := t.TempDir()
	if err := os.CopyFS(dir, product); err != nil {
		t.Fatal(err)
	}
	t.Chdir(dir)
	if out, err := exec.Command("go", "mod", "vendor").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	for _, args := range []string{"-mod=mod .", "-mod=vendor .", "main.go"} {
		modules, err := linkedModules(t.Context(), strings.Fields(args))
		if err != nil {
			t.Fatal(err)
		}
		var out, warnings strings.Builder
		if err := write(&out, &warnings, modules); err != nil {
			t.Fatal(err)
		}
		for text, want := range map[string]int{
			"lib v1.0.0": 1, "terms of lib": 1, "notice of lib": 1, "--- copied/COPYING\n\nterms of copied code": 1,
			"Go and its standard library": 1, "unwanted": 0, dir: 0,
		} {
			if got := strings.Count(out.String(), text); got != want {
				t.Errorf("%s: the notices have %q %d times, want %d", args, text, got, want)
			}
		}
		if !strings.Contains(warnings.String(), "bare v1.0.0 has no licence file") {
			t.Errorf("%s: it warns: %q", args, &warnings)
		}
	}
	for _, wrong := range []string{"./missing", "acme/missing/..."} {
		if _, err := linkedModules(t.Context(), []string{wrong}); err == nil || !strings.Contains(err.Error(), "missing") {
			t.Errorf("%s: %v", wrong, err)
		}
	}
}

// Each module of peer has a licence, and the manual names exactly those that are under the MPL.
func TestManualNamesTheMPL(t *testing.T) {
	page, err := os.ReadFile("../../docs/licences.md")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := os.ReadFile("../../go.mod"); err != nil { // so Go's cache repeats this test for a new dependency
		t.Fatal(err)
	}
	modules, err := linkedModules(t.Context(), []string{"../peer"})
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range modules[1:] { // the first is Go, whose licence some systems keep elsewhere
		var out, warnings bytes.Buffer
		if err := write(&out, &warnings, []module{m}); err != nil || warnings.Len() > 0 {
			t.Errorf("%v %s", err, &warnings)
		}
		path, _, _ := strings.Cut(strings.TrimPrefix(m.name, "github.com/"), " ")
		mpl := bytes.Contains(out.Bytes(), []byte("Mozilla Public License"))
		if named := bytes.Contains(page, []byte("`"+path+"`")); named != mpl {
			t.Errorf("%s: under the MPL: %v; in docs/licences.md: %v", path, mpl, named)
		}
	}
}

func TestWorkspace(t *testing.T) {
	dir := t.TempDir()
	err := os.CopyFS(dir, fstest.MapFS{
		"go.work":    {Data: []byte("go 1.27\nuse .\nuse ./lib\n")},
		"go.mod":     {Data: []byte("module acme\n")},
		"main.go":    {Data: []byte("package main\nimport (_ \"lib\"; _ \"acme/own\")\nfunc main() {}\n")},
		"own/own.go": {Data: []byte("package own\n")},
		"lib/go.mod": {Data: []byte("module lib\n")},
		"lib/lib.go": {Data: []byte("package lib\n")},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Chdir(dir)
	t.Setenv("GOWORK", "auto")
	for _, arg := range []string{".", "main.go"} {
		modules, err := linkedModules(t.Context(), []string{arg})
		if err != nil || len(modules) != 2 || modules[1].name != "lib" {
			t.Errorf("%s: %v, %v; want Go and lib", arg, modules, err)
		}
	}
}

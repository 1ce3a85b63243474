package repotest

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// errorsPage is made from the sentinels' comments:
//
//	go test -run TestErrorsPage ./internal/repotest -update
const errorsPage = "docs/errors.md"

const errorsHead = `# Errors

What ` + "`errors.Is`" + ` finds, and what to do about it. The errors themselves say more: which lock, which file, who is missing. This page is made from the
comments in the source.
`

// TestErrorsPage checks that every exported sentinel documents its meaning, cause and remedy, and that the page is
// current.
func TestErrorsPage(t *testing.T) {
	var page strings.Builder
	page.WriteString(errorsHead)
	for _, dir := range []string{"node", "recipes", "recipes/schedule", "recipes/setting", "vip", "zookeeper"} {
		fmt.Fprintf(&page, "\n## %s\n\n| error | what | why | do |\n|---|---|---|---|\n", dir)
		files, err := filepath.Glob(filepath.Join(dir, "*.go"))
		if err != nil {
			t.Fatal(err)
		}
		var rows []string
		for _, f := range files {
			if strings.HasSuffix(f, "_test.go") {
				continue
			}
			src, err := os.ReadFile(f)
			if err != nil {
				t.Fatal(err)
			}
			found, err := sentinelRows(f, src)
			if err != nil {
				t.Error(err)
			}
			rows = append(rows, found...)
		}
		if len(rows) == 0 {
			t.Errorf("no sentinel in %s", dir)
		}
		slices.Sort(rows)
		page.WriteString(strings.Join(rows, ""))
	}
	if *update {
		if err := os.WriteFile(errorsPage, []byte(page.String()), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	got, err := os.ReadFile(errorsPage)
	if err != nil {
		t.Fatal(err)
	}
	if string(got) != page.String() {
		t.Errorf("%s differs from the comments of the sentinels; run `go test -run TestErrorsPage ./internal/repotest -update`", errorsPage)
	}
}

// sentinelRows returns a table row for each exported Err… variable of one file.
func sentinelRows(path string, src []byte) (rows []string, err error) {
	file, err := parser.ParseFile(token.NewFileSet(), path, src, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	for _, decl := range file.Decls {
		d, ok := decl.(*ast.GenDecl)
		if !ok || d.Tok != token.VAR {
			continue
		}
		for _, spec := range d.Specs {
			s := spec.(*ast.ValueSpec)
			name := s.Names[0].Name
			if !strings.HasPrefix(name, "Err") {
				continue
			}
			doc := s.Doc
			if doc == nil {
				doc = d.Doc // a var of its own
			}
			text := strings.Join(strings.Fields(doc.Text()), " ")
			what, rest, ok1 := strings.Cut(strings.TrimPrefix(text, name+": "), " Why: ")
			why, do, ok2 := strings.Cut(rest, " Do: ")
			if !strings.HasPrefix(text, name+": ") || !ok1 || !ok2 {
				return rows, fmt.Errorf("%s: the comment of %s must have the form `%s: what. Why: why. Do: what to do.`, and has %q", path, name, name, text)
			}
			rows = append(rows, fmt.Sprintf("| `%s` | %s | %s | %s |\n", name, what, why, do))
		}
	}
	return rows, nil
}

func TestErrorsPageCanFail(t *testing.T) {
	for _, doc := range []string{"", "// ErrX is it.\n", "// ErrX: it.\n// Why: so.\n",
		"// ErrX: it.\n// Do: this.\n", "// ErrY: it.\n// Why: so.\n// Do: this.\n"} {
		if rows, err := sentinelRows("p.go", []byte("package p\n\nvar (\n"+doc+"ErrX = 1\n)\n")); err == nil {
			t.Errorf("%q passes: %q", doc, rows)
		}
	}
	rows, err := sentinelRows("p.go", []byte("package p\n\n// ErrX: it.\n// Why: so.\n// Do: this.\nvar ErrX = 1\n"))
	if err != nil || len(rows) != 1 || rows[0] != "| `ErrX` | it. | so. | this. |\n" {
		t.Errorf("%q, %v", rows, err)
	}
}

package repotest

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// TestBootstrapRules checks that each rule of bootstrap/rules/DESIGN.md names a function whose comment has the rule's
// label, and a test that exists.
func TestBootstrapRules(t *testing.T) {
	comments := map[string][]string{} // by the function's name, with and without its receiver
	outer, _ := filepath.Glob("bootstrap/*.go")
	inner, _ := filepath.Glob("bootstrap/rules/*.go")
	for _, path := range slices.Concat(outer, inner) {
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for _, d := range file.Decls {
			f, ok := d.(*ast.FuncDecl)
			if !ok {
				continue
			}
			names := []string{f.Name.Name}
			if f.Recv != nil {
				names = append(names, strings.TrimPrefix(types.ExprString(f.Recv.List[0].Type), "*")+"."+f.Name.Name)
			}
			for _, name := range names {
				comments[name] = append(comments[name], strings.Join(strings.Fields(f.Doc.Text()), " "))
			}
		}
	}
	page, err := os.ReadFile("bootstrap/rules/DESIGN.md")
	if err != nil {
		t.Fatal(err)
	}
	labels := map[string]bool{}
	for line := range strings.Lines(string(page)) {
		if !strings.HasPrefix(line, "| ") || strings.HasPrefix(line, "| rule |") {
			continue
		}
		cells := strings.Split(strings.Trim(line, "| \n"), " | ")
		if len(cells) != 5 || labels[cells[0]] {
			t.Errorf("a rule needs five columns, and a label of its own: %s", line)
			continue
		}
		label, function, test := cells[0], strings.Trim(cells[3], "`"), strings.Trim(cells[4], "`")
		labels[label] = true
		if !slices.ContainsFunc(comments[function], func(c string) bool { return strings.Contains(c, strconv.Quote(label)) }) {
			t.Errorf("the rule %q names %s, which does not exist or lacks the label in its comment", label, function)
		}
		if !strings.HasPrefix(test, "Test") || comments[test] == nil {
			t.Errorf("the rule %q names %s, which is no test", label, test)
		}
	}
	if len(labels) < 60 {
		t.Errorf("only %d rules were found", len(labels))
	}
}

package openapi

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// handlerFiles have the routes that the document describes.
var handlerFiles = []string{"../*.go", "../../files/routes.go", "../../../control.go", "../../../journal.go"}

// undocumented are the parameters that only peer sends.
var undocumented = []string{"by"}

// The document decides which parameters a route accepts, so it must have exactly those that the handlers parse.
func TestParametersAreParsed(t *testing.T) {
	doc, err := Document()
	if err != nil {
		t.Fatal(err)
	}
	documented, parsed := map[string]bool{}, map[string]bool{}
	collectDocumented(doc, documented)
	for _, pattern := range handlerFiles {
		files, _ := filepath.Glob(pattern)
		for _, file := range slices.DeleteFunc(files, func(f string) bool { return strings.HasSuffix(f, "_test.go") }) {
			f, err := parser.ParseFile(token.NewFileSet(), file, nil, 0)
			if err != nil {
				t.Fatal(err)
			}
			collectParsed(f, parsed)
		}
	}
	for _, name := range undocumented {
		delete(parsed, name)
	}
	if !maps.Equal(documented, parsed) {
		t.Errorf("documented: %q\nparsed:     %q", slices.Sorted(maps.Keys(documented)), slices.Sorted(maps.Keys(parsed)))
	}
}

func collectDocumented(v any, names map[string]bool) {
	switch v := v.(type) {
	case object:
		if v["in"] == "query" {
			names[v["name"].(string)] = true
		}
		for _, child := range v {
			collectDocumented(child, names)
		}
	case []any:
		for _, child := range v {
			collectDocumented(child, names)
		}
	}
}

// queryValues matches the expressions that handlers use for a parsed query, or for a table of parsers.
var queryValues = regexp.MustCompile(`^(q|query|parsers|r\.URL\.Query\(\))(\.Get|\.Has)?$`)

func collectParsed(f *ast.File, names map[string]bool) {
	add := func(e ast.Expr) {
		if literal, ok := e.(*ast.BasicLit); ok && literal.Kind == token.STRING {
			name, _ := strconv.Unquote(literal.Value)
			names[name] = true
		}
	}
	ast.Inspect(f, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.CallExpr:
			if len(n.Args) == 1 && queryValues.MatchString(types.ExprString(n.Fun)) {
				add(n.Args[0])
			}
		case *ast.IndexExpr:
			if queryValues.MatchString(types.ExprString(n.X)) {
				add(n.Index)
			}
		case *ast.SwitchStmt: // in a loop over the query's keys
			if n.Tag != nil && types.ExprString(n.Tag) == "k" {
				for _, clause := range n.Body.List {
					for _, e := range clause.(*ast.CaseClause).List {
						add(e)
					}
				}
			}
		case *ast.CompositeLit:
			if n.Type != nil && types.ExprString(n.Type) == "map[string]func(string) error" {
				for _, e := range n.Elts {
					add(e.(*ast.KeyValueExpr).Key)
				}
			}
		}
		return true
	})
}

package quorate_test

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/quorate/quorate/internal/problem"
)

// problemsPage is made from the problems in the source:
//
//	go test -run TestProblemsPage . -update
const problemsPage = "docs/problems.md"

const problemsHead = `# Problems

What ` + "`peer status`, `Status().Problems`" + ` and the log show, by its code. A code keeps its meaning; the texts may become better. … stands for what only the
running node knows: names, addresses, numbers. This page is made from the source.
`

// TestProblemsPage holds that the page has every problem that a node can show.
func TestProblemsPage(t *testing.T) {
	var page strings.Builder
	page.WriteString(problemsHead)
	for _, part := range []struct {
		title string
		dirs  []string
	}{
		{"A node", append(below("node/internal", "address apps backup core datadir diagnosis identity members pairer rekey replace served sockets takeover"), "node")},
		{"The ZooKeeper port of an application", []string{"zookeeper"}},
		{"Forming and joining a cluster", []string{"bootstrap", "bootstrap/rules", "bootstrap/gossip"}},
	} {
		fmt.Fprintf(&page, "\n## %s\n\n| code | what is wrong | what to do |\n|---|---|---|\n", part.title)
		var rows []string
		for _, dir := range part.dirs {
			found, err := problemsOf(dir)
			if err != nil {
				t.Fatal(err)
			}
			rows = append(rows, found...)
		}
		slices.Sort(rows)
		rows = slices.Compact(rows)
		if len(rows) < 5 {
			t.Errorf("only %d problems in %s", len(rows), part.dirs)
		}
		page.WriteString(strings.Join(rows, ""))
	}
	if *update {
		if err := os.WriteFile(problemsPage, []byte(page.String()), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	got, err := os.ReadFile(problemsPage)
	if err != nil {
		t.Fatal(err)
	}
	if string(got) != page.String() {
		t.Errorf("%s differs from the problems in the source; run `go test -run TestProblemsPage . -update`", problemsPage)
	}
}

func below(dir, names string) (dirs []string) {
	for name := range strings.FieldsSeq(names) {
		dirs = append(dirs, dir+"/"+name)
	}
	return dirs
}

// problemsOf are the rows of one package: each composite literal that has a What,
// with the Code beside it or the key of the map in which it stands.
func problemsOf(dir string) ([]string, error) {
	paths, err := filepath.Glob(filepath.Join(dir, "*.go"))
	if err != nil {
		return nil, err
	}
	texts := constants{}
	if err := texts.read("internal/problem/*.go", "problem."); err != nil {
		return nil, err
	}
	if err := texts.read(filepath.Join(dir, "*.go"), ""); err != nil {
		return nil, err
	}
	var rows []string
	for _, path := range paths {
		if strings.HasSuffix(path, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		for code, lits := range literals(file) {
			for _, l := range lits {
				what, do := texts.say(l["What"]), texts.say(l["Do"])
				if strings.Trim(what, "… ") == "" {
					continue // told by what it carries
				}
				rows = append(rows, fmt.Sprintf("| `%s` | %s | %s |\n", code, cell(what), cell(commands(do))))
			}
		}
	}
	return rows, nil
}

// commands sets the commands of an advice in code font, as the status page does.
func commands(do string) string {
	var b strings.Builder
	for _, p := range problem.Pieces(do) {
		if p.Command {
			b.WriteString("`" + p.Text + "`")
		} else {
			b.WriteString(p.Text)
		}
	}
	return b.String()
}

// literals are the fields of all problems in a file, by their code.
func literals(file *ast.File) map[string][]map[string]ast.Expr {
	found := map[string][]map[string]ast.Expr{}
	var visit func(n ast.Node, code string)
	visit = func(n ast.Node, code string) {
		ast.Inspect(n, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.KeyValueExpr:
				if key, ok := n.Key.(*ast.BasicLit); ok && key.Kind == token.STRING {
					text, _ := strconv.Unquote(key.Value)
					visit(n.Value, text)
					return false
				}
			case *ast.CompositeLit:
				fields := map[string]ast.Expr{}
				for _, e := range n.Elts {
					if kv, ok := e.(*ast.KeyValueExpr); ok {
						if name, ok := kv.Key.(*ast.Ident); ok {
							fields[name.Name] = kv.Value
						}
					}
				}
				own := code
				if c, ok := fields["Code"].(*ast.BasicLit); ok {
					own, _ = strconv.Unquote(c.Value)
				}
				if fields["What"] != nil && own != "" {
					found[own] = append(found[own], fields)
				}
			}
			return true
		})
	}
	visit(file, "")
	return found
}

// constants are texts that have a name.
type constants map[string]ast.Expr

func (c constants) read(pattern, prefix string) error {
	paths, err := filepath.Glob(pattern)
	if err != nil {
		return err
	}
	for _, path := range paths {
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for _, d := range file.Decls {
			d, ok := d.(*ast.GenDecl)
			if !ok || d.Tok != token.CONST {
				continue
			}
			for _, s := range d.Specs {
				if s := s.(*ast.ValueSpec); len(s.Values) == 1 {
					c[prefix+s.Names[0].Name] = s.Values[0]
				}
			}
		}
	}
	return nil
}

var verb = regexp.MustCompile(`%(\[\d+\])?[-+ #0]*[0-9.]*[a-zA-Z]`)

// say is the text of an expression as far as the source knows it.
func (c constants) say(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.BasicLit:
		if text, err := strconv.Unquote(e.Value); err == nil && e.Kind == token.STRING {
			return text
		}
	case *ast.BinaryExpr:
		return c.say(e.X) + c.say(e.Y)
	case *ast.Ident:
		if text, ok := c[e.Name]; ok {
			return c.say(text)
		}
	case *ast.SelectorExpr:
		if x, ok := e.X.(*ast.Ident); ok && c[x.Name+"."+e.Sel.Name] != nil {
			return c.say(c[x.Name+"."+e.Sel.Name])
		}
	case *ast.CallExpr:
		if f, ok := e.Fun.(*ast.SelectorExpr); ok && f.Sel.Name == "Sprintf" {
			return strings.ReplaceAll(verb.ReplaceAllString(c.say(e.Args[0]), "…"), "%%", "%")
		}
	}
	return "…"
}

// cell is the text as one cell of a table.
func cell(text string) string {
	text = strings.ReplaceAll(text, "……", "…")
	return strings.NewReplacer("|", `\|`, "<", "&lt;", "\n", " ").Replace(text)
}

func TestProblemsPageCanFail(t *testing.T) {
	file, err := parser.ParseFile(token.NewFileSet(), "p.go", "package p\n\nvar m = map[string]any{\"by-key\": func() any { return P{What: \"a \" + x + fmt.Sprintf(\" of %d%%\", 3)} }}\nvar n = P{Code: \"own\", What: known}\n", parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	c := constants{"known": &ast.BasicLit{Kind: token.STRING, Value: `"so"`}}
	found := literals(file)
	for code, want := range map[string]string{"by-key": "a … of …%", "own": "so"} {
		if l := found[code]; len(l) != 1 || c.say(l[0]["What"]) != want {
			t.Errorf("%s: %d literals, want %q", code, len(l), want)
		}
	}
}

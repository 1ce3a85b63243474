package repotest

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/quorate/quorate/internal/problem"
)

// A wording is one text of a code in the source.
type wording struct {
	dir, code, what, why, do string
	quotesError              bool   // What has the text of an error
	sentinel                 string // of problem.Refuse; empty if the wording is a literal
}

// requestErrorPackages are the packages of a node whose problems are only returned to callers.
var requestErrorPackages = []string{"node/internal/api", "node/internal/appport", "node/internal/files", "node/internal/kinds", "node/internal/records"}

// The status shows why the member does not start. These packages make such errors, with any sentinel but nonStartupErrors.
var (
	startupPackages  = []string{"embed", "embed/internal/failure", "embed/memberdir"}
	nonStartupErrors = []string{"ErrSnapshot", "ErrGoverned"}
)

// needsRow reports whether w can appear in a status.
func (w wording) needsRow() bool {
	if slices.Contains(startupPackages, w.dir) {
		return !slices.Contains(nonStartupErrors, w.sentinel)
	}
	top, _, _ := strings.Cut(w.dir, "/")
	return slices.Contains([]string{"node", "bootstrap", "zookeeper"}, top) && !slices.Contains(requestErrorPackages, w.dir) && w.sentinel == ""
}

func (w wording) isStartupError() bool {
	return slices.Contains(startupPackages, w.dir) && !problem.Is(w.code, problem.Advisory)
}

// collectWordings returns the texts of all codes in the table. It fails the test for a code without a row, and
// for a row without a text.
func collectWordings(t *testing.T) (all []wording) {
	codes := problem.Codes()
	elsewhere := map[string][]wording{}
	err := filepath.WalkDir(".", func(dir string, d fs.DirEntry, err error) error {
		if err != nil || !d.IsDir() {
			return err
		}
		if slices.Contains([]string{".git", "cluster-test", "cmd", "examples", "testdata"}, d.Name()) {
			return filepath.SkipDir
		}
		found, err := parseWordings(dir)
		for _, w := range found {
			switch {
			case !w.needsRow():
				elsewhere[w.code] = append(elsewhere[w.code], w)
			case slices.Contains(codes, w.code):
				all = append(all, w)
			default:
				t.Errorf("%s: the code %s has no row in internal/problem/table.go", dir, w.code)
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, code := range codes {
		if slices.ContainsFunc(all, func(w wording) bool { return w.code == code }) {
			continue
		}
		if elsewhere[code] == nil {
			t.Errorf("the code %s has a row in internal/problem/table.go, and no text in the source", code)
		}
		all = append(all, elsewhere[code]...)
	}
	return all
}

// selectShown keeps one wording for each error of a start, since those of one code differ little.
func selectShown(all []wording) []wording {
	shown := slices.DeleteFunc(slices.Clone(all), wording.isStartupError)
	slices.SortFunc(all, func(a, b wording) int { return strings.Compare(a.what+" "+a.do, b.what+" "+b.do) })
	for _, w := range all {
		isListed := slices.ContainsFunc(shown, func(s wording) bool { return s.code == w.code })
		if !isListed && !problem.Is(w.code, problem.Refusal) {
			shown = append(shown, w)
		}
	}
	return shown
}

var (
	raftWords = regexp.MustCompile(`(?i)\b(raft|voters?|learners?|followers?)\b`)
	errorText = regexp.MustCompile(`\berr\b|\.Error\(\)`)
)

// A product's customer reads the first sentence of a problem, and types the commands of its advice. That
// sentence may say "quorum" and "leader", which operators search for, but none of raft's other terms.
func TestProblemSummariesAvoidJargon(t *testing.T) {
	for _, w := range collectWordings(t) {
		if problem.Is(w.code, problem.Refusal) {
			continue
		}
		if raftWords.MatchString(w.what) || w.quotesError {
			t.Errorf("%s: %q has a word from raft or the text of an error; those belong in Why", w.code, w.what)
		}
		if do := problem.TextFor("acme", w.why+"; "+w.do); slices.Contains(strings.Fields(strings.ReplaceAll(do, "`", " ")), "peer") {
			t.Errorf("%s: a product would advise %q; put a colon before the command", w.code, do)
		}
	}
}

// parseWordings returns the wordings of one package: each call of problem.Refuse, and each composite literal that has a What,
// with the Code beside it or the key of the enclosing map entry.
func parseWordings(dir string) ([]wording, error) {
	paths, err := filepath.Glob(filepath.Join(dir, "*.go"))
	if err != nil {
		return nil, err
	}
	texts := constants{}
	if err := texts.read("internal/problem/*.go", "problem."); err != nil {
		return nil, err
	}
	if err := texts.read("internal/problem/field/*.go", "field."); err != nil {
		return nil, err
	}
	if err := texts.read("internal/disk/*.go", "disk."); err != nil {
		return nil, err
	}
	if err := texts.read(filepath.Join(dir, "*.go"), ""); err != nil {
		return nil, err
	}
	var rows []wording
	for _, path := range paths {
		if strings.HasSuffix(path, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		for code, lits := range findProblemLiterals(file) {
			for _, l := range lits {
				what, do := texts.evalText(l["What"]), texts.evalText(l["Do"])
				if isBlank(what) {
					continue // it only wraps another problem
				}
				if isBlank(do) {
					do = texts.findAdvice(l["Do"], enclosingBody(file, l["What"]))
				}
				w := wording{dir: dir, code: code, what: what, why: texts.evalText(l["Why"]), do: do,
					quotesError: errorText.MatchString(types.ExprString(l["What"]))}
				if isBlank(w.why) {
					w.why = texts.findCause(l["Why"], enclosingBody(file, l["What"]))
				}
				if l["Err"] != nil {
					w.sentinel = lastName(l["Err"])
				}
				rows = append(rows, w)
			}
		}
	}
	return rows, nil
}

// formatCommands sets the commands of an advice in code font, as the status page does.
func formatCommands(do string) string {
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

// findProblemLiterals returns the fields of all problems in a file, by their code.
func findProblemLiterals(file *ast.File) map[string][]map[string]ast.Expr {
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
			case *ast.CallExpr:
				if name := types.ExprString(n.Fun); name == "problem.Refuse" || name == "problem.RefuseCause" {
					texts := n.Args[len(n.Args)-4:]
					own := constants{}.evalText(texts[0])
					found[own] = append(found[own], map[string]ast.Expr{"Err": n.Args[0], "What": texts[1], "Why": texts[2], "Do": texts[3]})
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

// constants maps names to their expressions. A function is stored as a literal, under its name and "()".
type constants map[string]ast.Expr

func (c constants) read(pattern, prefix string) error {
	paths, err := filepath.Glob(pattern)
	if err != nil {
		return err
	}
	for _, path := range paths {
		if strings.HasSuffix(path, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for _, d := range file.Decls {
			if f, ok := d.(*ast.FuncDecl); ok && f.Body != nil {
				c[prefix+f.Name.Name+"()"] = &ast.FuncLit{Type: f.Type, Body: f.Body}
			}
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

// evalText evaluates a string expression, and marks the parts known only at run time.
func (c constants) evalText(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.BasicLit:
		if text, err := strconv.Unquote(e.Value); err == nil && e.Kind == token.STRING {
			return text
		}
	case *ast.BinaryExpr:
		return c.evalText(e.X) + c.evalText(e.Y)
	case *ast.Ident:
		if text, ok := c[e.Name]; ok {
			return c.evalText(text)
		}
	case *ast.SelectorExpr:
		if name := types.ExprString(e); strings.HasPrefix(name, "field.") && c[name] != nil {
			return problem.Unmark(constants{"mark": c["problem.FieldMark"]}.evalText(c[name]))
		}
		if x, ok := e.X.(*ast.Ident); ok && c[x.Name+"."+e.Sel.Name] != nil {
			return c.evalText(c[x.Name+"."+e.Sel.Name])
		}
	case *ast.CallExpr:
		if f, ok := e.Fun.(*ast.SelectorExpr); ok && f.Sel.Name == "Sprintf" {
			return c.expandFormat(c.evalText(e.Args[0]), e.Args[1:])
		} else if ok && f.Sel.Name == "cure" { // the general advice of a reason
			return c.evalText(e.Args[0])
		}
	}
	return markUnknown(e)
}

func isBlank(text string) bool { return strings.TrimSpace(unknown.ReplaceAllString(text, "")) == "" }

// enclosingBody returns the body of the innermost function around e.
func enclosingBody(file *ast.File, e ast.Expr) (body ast.Node) {
	body = file
	ast.Inspect(file, func(n ast.Node) bool {
		if n == nil || n.Pos() > e.Pos() || n.End() < e.End() {
			return false
		}
		switch f := n.(type) {
		case *ast.FuncDecl:
			body = f.Body
		case *ast.FuncLit:
			body = f.Body
		}
		return true
	})
	return body
}

// findAdvice returns all alternatives of a Do that is built at run time.
func (c constants) findAdvice(do ast.Expr, body ast.Node) string {
	if do == nil { // it is set after the literal
		do = &ast.SelectorExpr{X: ast.NewIdent("p"), Sel: ast.NewIdent("Do")}
	}
	var all []string
	for _, text := range c.possibleTexts(do, body, 0) {
		if !isBlank(text) && !slices.Contains(all, text) {
			all = append(all, text)
		}
	}
	// Choices often begin alike. The clauses that an earlier one has are not repeated.
	var clauses []string
	for _, text := range all {
		or := ""
		if clauses != nil {
			or = "in other cases: "
		}
		for clause := range strings.SplitSeq(text, "; ") {
			if !slices.Contains(clauses, clause) {
				clauses, or = append(clauses, or+clause), ""
			}
		}
	}
	return strings.Join(clauses, "; ")
}

// findCause resolves a Why that is built from local variables. Of several alternatives, it gives one as an example.
func (c constants) findCause(why ast.Expr, body ast.Node) string {
	switch why.(type) {
	case *ast.Ident, *ast.BinaryExpr:
		all := c.possibleTexts(why, body, 0)
		if len(all) == 1 {
			return all[0]
		}
		if known := slices.DeleteFunc(all, isBlank); len(known) > 0 {
			return "for example, " + known[0]
		}
	}
	return ""
}

// possibleTexts follows e through the assignments in body, and into the functions that it calls.
func (c constants) possibleTexts(e ast.Expr, body ast.Node, depth int) (all []string) {
	const maxDepth = 5
	assigned := func(to, value ast.Expr, adds bool) {
		if lastName(to) != lastName(e) {
			return
		}
		texts := c.possibleTexts(value, body, depth+1)
		if !adds {
			all = append(all, texts...)
		} else if all != nil {
			all[0] += texts[0]
		}
	}
	switch x := e.(type) {
	case *ast.BinaryExpr:
		return []string{c.possibleTexts(x.X, body, depth)[0] + c.possibleTexts(x.Y, body, depth)[0]}
	case *ast.CallExpr:
		if types.ExprString(x.Fun) == "r.cure" {
			return c.possibleTexts(x.Args[0], body, depth)
		}
		f, _ := c[types.ExprString(x.Fun)+"()"].(*ast.FuncLit)
		if f == nil {
			f, _ = c[lastName(x.Fun)+"()"].(*ast.FuncLit)
		}
		if f == nil || lastName(x.Fun) == "Error" || depth >= maxDepth || !isBlank(c.evalText(e)) {
			break
		}
		ast.Inspect(f.Body, func(n ast.Node) bool {
			if r, ok := n.(*ast.ReturnStmt); ok && len(r.Results) == 1 {
				all = append(all, c.possibleTexts(r.Results[0], f.Body, depth+1)...)
			}
			return true
		})
	case *ast.Ident, *ast.SelectorExpr:
		if depth >= maxDepth {
			break
		}
		ast.Inspect(body, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.AssignStmt:
				for i := range min(len(n.Lhs), len(n.Rhs)) {
					assigned(n.Lhs[i], n.Rhs[i], n.Tok == token.ADD_ASSIGN)
				}
			case *ast.ValueSpec:
				for i := range min(len(n.Names), len(n.Values)) {
					assigned(n.Names[i], n.Values[i], false)
				}
			case *ast.KeyValueExpr:
				if e.Pos().IsValid() { // as in Do: other.Do
					assigned(n.Key, n.Value, false)
				}
			}
			return true
		})
	}
	if all == nil {
		return []string{c.evalText(e)}
	}
	return all
}

// lastName is the name of a variable, field or method.
func lastName(e ast.Expr) string {
	name := types.ExprString(e)
	return name[strings.LastIndexByte(name, '.')+1:]
}

func TestWordingsAreFound(t *testing.T) {
	file, err := parser.ParseFile(token.NewFileSet(), "p.go", "package p\n\nvar m = map[string]any{\"by-key\": func() any { "+
		"return P{What: \"a \" + x + fmt.Sprintf(\" of %d%%\", 3)} }}\nvar n = P{Code: \"own\", What: known}\n",
		parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	c := constants{"known": &ast.BasicLit{Kind: token.STRING, Value: `"so"`}}
	found := findProblemLiterals(file)
	for code, want := range map[string]string{"by-key": "a NAME of N%", "own": "so"} {
		if l := found[code]; len(l) != 1 || namePlaceholders(c.evalText(l[0]["What"])) != want {
			t.Errorf("%s: %d literals, want %q", code, len(l), want)
		}
	}
}

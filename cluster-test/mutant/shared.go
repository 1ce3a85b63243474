package mutant

import (
	"bytes"
	"context"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"slices"
	"strings"
	"syscall"
)

// A build takes far longer than most tests. So mutants that change only the bodies of functions share
// one build. In it each changed function has a mutated copy, and calls that copy if a switch names the
// mutant. The switch is a text in the binary, so it also holds in processes that the test starts.

// switchOff is the text of the switch in the shared build. It names no mutant.
const switchOff = "the-mutant-is-none-"

func switchOn(n int) string { return fmt.Sprintf("the-mutant-is-%05d", n) }

// An insertion is text that a file of the shared build has beyond its source.
type insertion struct {
	at   int // offset in the source
	text string
}

// A shared build.
type shared struct {
	overlay string
	number  map[string]int // of the mutants in it, by name
}

// share prepares the shared build. It leaves out the mutants that do not fit into it or do not compile
// there; each of them gets a build of its own.
func (r runner) share(ctx context.Context, ms []mutant) shared {
	parts := map[int]map[string][]insertion{}
	for n, m := range ms {
		if p, ok := insertions(r.root, m.Entry, n); ok {
			parts[n] = p
		}
	}
	for len(parts) > 0 {
		files, err := combine(parts)
		if err != nil {
			break
		}
		overlay, err := writeOverlay(r.tmp, "shared", files)
		if err != nil {
			break
		}
		out, err := r.goCommand(ctx, "build", "-gcflags=-e", "-o", os.DevNull, "-overlay", overlay, "./...")
		if err == nil {
			s := shared{overlay, map[string]int{}}
			for n := range parts {
				s.number[ms[n].Name] = n
			}
			return s
		}
		before := len(parts)
		maps.DeleteFunc(parts, func(n int, _ map[string][]insertion) bool { return strings.Contains(out, switchOn(n)) })
		if len(parts) == before {
			break
		}
	}
	return shared{}
}

// insertions returns, by path, what mutant number n adds to the shared build.
func insertions(root string, m Entry, n int) (map[string][]insertion, bool) {
	changed, err := m.change(root)
	if err != nil {
		return nil, false
	}
	all := map[string][]insertion{}
	for path, text := range changed {
		src, err := os.ReadFile(path)
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return nil, false
		}
		all[path] = compare(parseSource(string(src)), parseSource(text), n)
		if all[path] == nil {
			return nil, false
		}
	}
	return all, true
}

// A source is a parsed file. Its decls lack the imports.
type source struct {
	text  string
	file  *ast.File
	decls []ast.Decl
}

func parseSource(text string) (s source) {
	f, err := parser.ParseFile(token.NewFileSet(), "", text, parser.SkipObjectResolution)
	if err != nil {
		return s
	}
	return source{text, f, slices.DeleteFunc(slices.Clone(f.Decls), func(d ast.Decl) bool {
		g, ok := d.(*ast.GenDecl)
		return ok && g.Tok == token.IMPORT
	})}
}

func (s source) offset(p token.Pos) int            { return int(p - s.file.FileStart) }
func (s source) between(from, to token.Pos) string { return s.text[s.offset(from):s.offset(to)] }
func (s source) of(n ast.Node) string              { return s.between(n.Pos(), n.End()) }

// compare returns nil if the two differ in more than imports and the bodies of functions.
func compare(old, changed source, n int) (ins []insertion) {
	if old.file == nil || changed.file == nil || len(old.decls) != len(changed.decls) {
		return nil
	}
	for i, d := range old.decls {
		if old.of(d) == changed.of(changed.decls[i]) {
			continue
		}
		was, _ := d.(*ast.FuncDecl)
		is, _ := changed.decls[i].(*ast.FuncDecl)
		if was == nil || is == nil || old.of(was.Type) != changed.of(is.Type) {
			return nil
		}
		name := fmt.Sprintf("mutant%d%s", n, was.Name.Name)
		call, ok := forward(was, name)
		if !ok || strings.Contains(changed.of(is), "recover()") { // it works only in the deferred function itself
			return nil
		}
		ins = append(ins,
			insertion{old.offset(was.Body.Lbrace) + 1, fmt.Sprintf(" if mutantSwitch == %q { %s };", switchOn(n), call)},
			insertion{len(old.text), fmt.Sprintf("\n//line %s.go:1\n%s%s%s\n", switchOn(n),
				changed.between(is.Pos(), is.Name.Pos()), name, changed.between(is.Name.End(), is.End()))})
	}
	for _, spec := range changed.file.Imports {
		if ins != nil && !slices.ContainsFunc(old.file.Imports, func(o *ast.ImportSpec) bool { return old.of(o) == changed.of(spec) }) {
			ins = append(ins, insertion{old.offset(old.file.Name.End()), "; import " + changed.of(spec)})
		}
	}
	return ins
}

// forward returns the statements by which f leaves its work to the function name. It fails if a
// parameter has no name.
func forward(f *ast.FuncDecl, name string) (call string, ok bool) {
	ok = true
	names := func(l *ast.FieldList) string {
		var all []string
		for _, field := range l.List {
			ok = ok && len(field.Names) > 0
			for _, id := range field.Names {
				all, ok = append(all, id.Name), ok && id.Name != "_"
			}
			if _, variadic := field.Type.(*ast.Ellipsis); variadic && ok {
				all[len(all)-1] += "..."
			}
		}
		return strings.Join(all, ", ")
	}
	if f.Recv != nil {
		name = names(f.Recv) + "." + name
	}
	if f.Type.TypeParams != nil {
		name += "[" + names(f.Type.TypeParams) + "]"
	}
	call = name + "(" + names(f.Type.Params) + ")"
	if f.Type.Results == nil {
		return call + "; return", ok
	}
	return "return " + call, ok
}

// Share returns the changed files, by their paths, of one build that has all these entries. Each may change
// only the bodies of functions. [Switch] chooses one by its index.
func Share(root string, entries []Entry) (map[string]string, error) {
	parts := map[int]map[string][]insertion{}
	for n, e := range entries {
		var ok bool
		if parts[n], ok = insertions(root, e, n); !ok {
			return nil, fmt.Errorf("%s does not apply, or changes more than the bodies of functions", e.Name)
		}
	}
	return combine(parts)
}

// combine returns the files of the shared build.
func combine(parts map[int]map[string][]insertion) (map[string]string, error) {
	byFile := map[string][]insertion{}
	for _, n := range slices.Sorted(maps.Keys(parts)) {
		for path, ins := range parts[n] {
			for _, in := range ins {
				if !slices.Contains(byFile[path], in) { // two mutants may need the same import
					byFile[path] = append(byFile[path], in)
				}
			}
		}
	}
	files := map[string]string{}
	for i, path := range slices.Sorted(maps.Keys(byFile)) {
		src, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		ins := byFile[path]
		slices.SortStableFunc(ins, func(a, b insertion) int { return b.at - a.at })
		for _, in := range ins {
			src = slices.Insert(src, in.at, []byte(in.text)...)
		}
		// Each file has a variable of its own, and the linker stores their text once.
		text := fmt.Sprintf("%s\nvar mutantSwitch = %q\n", src, switchOff)
		files[path] = strings.ReplaceAll(text, "mutantSwitch", fmt.Sprint("mutantSwitch", i))
	}
	return files, nil
}

// Switch copies a binary of the shared build, and sets its switch to mutant number n.
func Switch(n int, from, to string) error {
	b, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	for at := bytes.Index(b, []byte(switchOff)); at >= 0; at = bytes.Index(b, []byte(switchOff)) {
		copy(b[at:], switchOn(n))
	}
	// A child that is forked meanwhile would have the file open for writing, and it could not be run.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	return os.WriteFile(to, b, 0o700)
}

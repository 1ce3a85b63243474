// Package released compares the packages that programs may rely on with those of released commits.
//
// Each version is type-checked from its source, without the bodies of functions. All versions share the
// other modules as the working tree has them, so nothing old is compiled or downloaded.
package released

import (
	"archive/zip"
	"bytes"
	"context"
	"fmt"
	"go/ast"
	"go/build"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"strings"

	"golang.org/x/exp/apidiff"
)

const module = "github.com/quorate/quorate"

// A Version is the module's source, and the packages that were read from it.
type Version struct {
	source fs.FS
	files  *token.FileSet
	others types.Importer
	read   map[string]*types.Package
}

// Now returns the working tree at root.
func Now(ctx context.Context, root string) (*Version, error) {
	deps, err := output(ctx, root, "go", "list", "-deps", "-f", "{{if not (and .Module .Module.Main)}}{{.ImportPath}}{{end}}", "./...")
	if err != nil {
		return nil, err
	}
	list, err := output(ctx, root, "go", append([]string{"list", "-export", "-f", "{{.ImportPath}} {{.Export}}"}, strings.Fields(string(deps))...)...)
	if err != nil {
		return nil, err
	}
	compiled := map[string]string{}
	for line := range strings.Lines(string(list)) {
		name, file, _ := strings.Cut(strings.TrimSpace(line), " ")
		compiled[name] = file
	}
	files := token.NewFileSet()
	others := importer.ForCompiler(files, "gc", func(name string) (io.ReadCloser, error) { return os.Open(compiled[name]) })
	return (&Version{files: files, others: others}).With(os.DirFS(root)), nil
}

// With returns the version that has that source.
func (v *Version) With(source fs.FS) *Version {
	return &Version{source, v.files, v.others, map[string]*types.Package{}}
}

// At returns the version of a commit in the repository at root.
func (v *Version) At(ctx context.Context, root, commit string) (*Version, error) {
	packed, err := output(ctx, root, "git", "archive", "--format=zip", "-0", commit, "*.go")
	if err != nil {
		return nil, err
	}
	source, err := zip.NewReader(bytes.NewReader(packed), int64(len(packed)))
	return v.With(source), err
}

// Import implements [types.Importer].
func (v *Version) Import(name string) (*types.Package, error) {
	dir, ours := strings.CutPrefix(name, module+"/")
	if !ours {
		return v.others.Import(name)
	}
	if p := v.read[name]; p != nil {
		return p, nil
	}
	entries, err := fs.ReadDir(v.source, dir)
	if err != nil {
		return nil, err
	}
	platform := build.Default
	platform.OpenFile = func(file string) (io.ReadCloser, error) { return v.source.Open(file) }
	var parsed []*ast.File
	for _, e := range entries {
		if built, _ := platform.MatchFile(dir, e.Name()); !built || path.Ext(e.Name()) != ".go" || strings.HasSuffix(e.Name(), "_test.go") {
			continue
		}
		text, err := fs.ReadFile(v.source, path.Join(dir, e.Name()))
		if err != nil {
			return nil, err
		}
		f, err := parser.ParseFile(v.files, path.Join(dir, e.Name()), text, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		parsed = append(parsed, f)
	}
	// An old version may import what the working tree no longer has. That is harmless in private
	// code; in the API it gives an invalid type, which is reported as a change.
	v.read[name], _ = (&types.Config{Importer: v, IgnoreFuncBodies: true, Error: func(error) {}}).Check(name, v.files, parsed, nil)
	return v.read[name], nil
}

// Breaks returns the changes of the package in dir that could break a program written against old.
func Breaks(old, now *Version, dir string) (all []string, err error) {
	if _, err := fs.Stat(old.source, dir); err != nil {
		return nil, nil // it came later
	}
	was, err := old.Import(module + "/" + dir)
	if err != nil {
		return nil, err
	}
	is, err := now.Import(module + "/" + dir)
	if err != nil {
		return nil, err
	}
	for _, c := range apidiff.Changes(was, is).Changes {
		if !c.Compatible {
			all = append(all, c.Message)
		}
	}
	return append(all, behindAliases(was, is)...), nil
}

// behindAliases compares the types of internal packages that a package offers by an alias. apidiff
// compares only their names.
func behindAliases(was, is *types.Package) (all []string) {
	for _, name := range was.Scope().Names() {
		alias, ok := was.Scope().Lookup(name).(*types.TypeName)
		if !ok || !alias.Exported() || !alias.IsAlias() || is.Scope().Lookup(name) == nil {
			continue
		}
		old, now := types.Unalias(alias.Type()), is.Scope().Lookup(name).Type()
		if n, ok := old.(*types.Named); !ok || n.Obj().Pkg() == nil || !strings.HasPrefix(n.Obj().Pkg().Path(), module) {
			continue
		}
		if types.Comparable(old) && !types.Comparable(now) {
			all = append(all, name+": old is comparable, new is not")
		}
		has := parts(now)
		for part, typ := range parts(old) {
			if has[part] != typ {
				all = append(all, fmt.Sprintf("%s.%s: changed from %s to %q", name, part, typ, has[part]))
			}
		}
	}
	return all
}

// parts returns the types of the exported fields and methods of t, without the names of packages.
func parts(t types.Type) map[string]string {
	all := map[string]string{}
	add := func(o types.Object) {
		if o.Exported() {
			all[o.Name()] = types.TypeString(o.Type(), func(*types.Package) string { return "" })
		}
	}
	if s, ok := t.Underlying().(*types.Struct); ok {
		for f := range s.Fields() {
			add(f)
		}
	}
	for m := range types.NewMethodSet(types.NewPointer(t)).Methods() {
		add(m.Obj())
	}
	return all
}

func output(ctx context.Context, dir, name string, args ...string) ([]byte, error) {
	var said bytes.Buffer
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir, cmd.Stderr = dir, &said
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s %s: %w: %s", name, args[0], err, &said)
	}
	return out, nil
}

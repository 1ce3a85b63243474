package release

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/exp/apidiff"
	"golang.org/x/tools/go/packages"
)

const modulePrefix = "github.com/quorate/quorate/"

var (
	apiLine = regexp.MustCompile(`(?m)^(\S+): (?:const|var|type|func) (\w+)`)
	// changeSubject finds T in apidiff's "T: …", "T.Field: …" and "(*T[K]).Method: …".
	changeSubject = regexp.MustCompile(`^(?:\(\*)?(\w+)`)
)

// An api is what a program can reach from the names in api.txt. That includes types of internal packages, such as the
// one behind node.Problem.
type api struct {
	packages map[string]*types.Package // by directory
	objects  map[string]types.Object   // by directory and name, as in "node.Status"

	// details are what apidiff does not compare: JSON names, and the type arguments of other packages' generic types.
	details []string
}

// compareAPIs returns the changes that can break a program, now or in a later release.
func compareAPIs(released, current *api) (changes []string) {
	for _, dir := range slices.Sorted(maps.Keys(released.packages)) {
		if current.packages[dir] == nil {
			changes = append(changes, "removed: package "+dir)
			continue
		}
		for _, c := range apidiff.Changes(released.packages[dir], current.packages[dir]).Changes {
			subject := changeSubject.FindStringSubmatch(c.Message)
			if !c.Compatible && (subject == nil || released.objects[dir+"."+subject[1]] != nil) {
				changes = append(changes, dir+": "+c.Message)
			}
		}
	}
	for _, detail := range subtract(released.details, current.details) {
		changes = append(changes, "no longer true: "+detail)
	}
	for _, name := range slices.Sorted(maps.Keys(current.objects)) {
		if released.objects[name] == nil && isComparableRecord(current.objects[name]) {
			changes = append(changes, name+" is new and comparable, so it could never get a slice: begin it with the field _ [0]func()")
		}
	}
	return changes
}

// isComparableRecord reports whether o is a struct type with exported fields that supports ==.
func isComparableRecord(o types.Object) bool {
	name, isType := o.(*types.TypeName)
	s, isStruct := o.Type().Underlying().(*types.Struct)
	if !isType || !isStruct || name.IsAlias() {
		return false
	}
	fields := slices.Collect(s.Fields())
	// A type parameter may stand for a comparable type, although types.Comparable denies that.
	preventsComparison := func(f *types.Var) bool {
		_, isParameter := f.Type().(*types.TypeParam)
		return !isParameter && !types.Comparable(f.Type())
	}
	return slices.ContainsFunc(fields, (*types.Var).Exported) && !slices.ContainsFunc(fields, preventsComparison)
}

// loadAPI reads only declarations, and compiles nothing. So it takes seconds whatever the build cache has.
func loadAPI(t *testing.T, tree string) *api {
	names := map[string][]string{} // by import path
	for _, line := range apiLine.FindAllStringSubmatch(readFile(t, tree, "internal/repotest/testdata/api.txt"), -1) {
		names[modulePrefix+line[1]] = append(names[modulePrefix+line[1]], line[2])
	}
	loaded, err := packages.Load(&packages.Config{
		Context:   t.Context(),
		Mode:      packages.NeedName | packages.NeedImports | packages.NeedDeps | packages.NeedTypes | packages.NeedSyntax,
		Dir:       tree,
		Env:       append(os.Environ(), "GOWORK=off", "GOOS=linux", "CGO_ENABLED=0"),
		ParseFile: parseDeclarations,
	}, slices.Collect(maps.Keys(names))...)
	if err != nil {
		t.Fatal(err)
	}
	for p := range packages.Postorder(loaded) {
		for _, err := range p.Errors {
			if err.Kind != packages.TypeError { // without the bodies, imports are unused
				t.Fatalf("load the packages of %s: %v", tree, err)
			}
		}
	}
	a := &api{packages: map[string]*types.Package{}, objects: map[string]types.Object{}}
	for _, p := range loaded {
		for _, name := range names[p.PkgPath] {
			if o := p.Types.Scope().Lookup(name); o != nil { // api.txt may be stale
				a.addObject(o)
			}
		}
	}
	for _, sample := range []string{"node.Start", "internal/problem.Problem"} {
		if a.objects[sample] == nil {
			t.Fatalf("the API of %s lacks %s: adapt the test to the format of api.txt", tree, sample)
		}
	}
	return a
}

func parseDeclarations(fset *token.FileSet, name string, src []byte) (*ast.File, error) {
	file, err := parser.ParseFile(fset, name, src, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	for _, decl := range file.Decls {
		if f, ok := decl.(*ast.FuncDecl); ok {
			f.Body = nil
		}
	}
	return file, nil
}

// addObject adds a package-level object of this module, and all that it exposes.
func (a *api) addObject(o types.Object) {
	if o.Pkg() == nil {
		return
	}
	dir, ours := strings.CutPrefix(o.Pkg().Path(), modulePrefix)
	name := dir + "." + o.Name()
	if !ours || a.objects[name] != nil {
		return
	}
	a.packages[dir], a.objects[name] = o.Pkg(), o
	named, ok := o.Type().(*types.Named)
	if !ok || named.Obj() != o {
		a.addType(name, o.Type())
		return
	}
	a.addType(name, named.Underlying())
	for selection := range types.NewMethodSet(types.NewPointer(named)).Methods() {
		if method := selection.Obj().(*types.Func); method.Exported() {
			a.addType(name+"."+method.Name(), method.Type())
			a.addReceiver(method)
		}
	}
}

// addReceiver adds the type that declares a method, since apidiff reports a promoted method under that type's name.
func (a *api) addReceiver(method *types.Func) {
	if named, ok := dereference(method.Signature().Recv().Type()).(*types.Named); ok {
		a.addObject(named.Obj())
	}
}

func dereference(t types.Type) types.Type {
	if pointer, ok := types.Unalias(t).(*types.Pointer); ok {
		t = pointer.Elem()
	}
	return types.Unalias(t)
}

func (a *api) addMember(owner string, member types.Object) {
	if member.Exported() {
		a.addType(owner+"."+member.Name(), member.Type())
	}
}

// addType adds the types that t exposes. owner is the declaration in which t stands.
func (a *api) addType(owner string, t types.Type) {
	switch t := types.Unalias(t).(type) {
	case *types.Named:
		a.addObject(t.Obj())
		for argument := range t.TypeArgs().Types() {
			a.details = append(a.details, fmt.Sprintf("%s uses %s", owner, t))
			a.addType(owner, argument)
		}
	case *types.Struct:
		for i := range t.NumFields() {
			field := t.Field(i)
			if name, _, _ := strings.Cut(reflect.StructTag(t.Tag(i)).Get("json"), ","); name != "" && name != "-" {
				a.details = append(a.details, fmt.Sprintf("%s.%s has the JSON name %s", owner, field.Name(), name))
			}
			if field.Embedded() && !field.Exported() { // only its promoted fields are visible
				a.addType(owner, dereference(field.Type()).Underlying())
			}
			a.addMember(owner, field)
		}
	case *types.Interface:
		for method := range t.Methods() {
			a.addMember(owner, method)
		}
	case *types.Signature:
		for _, v := range slices.AppendSeq(slices.Collect(t.Params().Variables()), t.Results().Variables()) {
			a.addType(owner, v.Type())
		}
	case *types.Map:
		a.addType(owner, t.Key())
		a.addType(owner, t.Elem())
	case interface{ Elem() types.Type }:
		a.addType(owner, t.Elem())
	}
}

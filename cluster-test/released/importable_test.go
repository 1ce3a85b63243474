package released

import (
	"go/ast"
	"io/fs"
	"path"
	"slices"
	"strings"
	"testing"
)

// frozen are the released commits since which every importable package is only added to.
var frozen = []string{"ca1b725a", "24fb3ca5", "674964ed", "a642f876", "4b17269d", "0b2f956f"}

// importable returns the folders of the module's packages that another module can import.
func importable(t *testing.T, v *Version) (dirs []string) {
	err := fs.WalkDir(v.source, ".", func(file string, e fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case e.IsDir() && slices.Contains([]string{"internal", "testdata", "cluster-test"}, e.Name()):
			return fs.SkipDir
		case path.Ext(file) == ".go" && !strings.HasSuffix(file, "_test.go"):
			dirs = append(dirs, path.Dir(file))
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	slices.Sort(dirs)
	return slices.DeleteFunc(slices.Compact(dirs), func(dir string) bool {
		p, err := v.Import(module + "/" + dir)
		if err != nil {
			t.Fatal(err)
		}
		return p.Name() == "main" || !slices.ContainsFunc(p.Scope().Names(), ast.IsExported)
	})
}

// compareImportable holds that no importable package has lost or changed a name since the commit, and no struct its ==.
func compareImportable(t *testing.T, now *Version, commit string) {
	old, err := now.At(t.Context(), root, commit)
	if err != nil {
		if shallow, _ := output(t.Context(), root, "git", "rev-parse", "--is-shallow-repository"); string(shallow) != "false\n" {
			t.Skipf("this copy lacks the history; in a clone, run git fetch --unshallow: %v", err)
		}
		t.Fatal(err)
	}
	dirs := importable(t, old)
	for _, dir := range []string{"node", "embed/appwall", "bootstrap/rules", "cmd/peer/command", "kinds/page"} {
		if !slices.Contains(dirs, dir) {
			t.Errorf("%s is not compared, only %q", dir, dirs)
		}
	}
	for _, dir := range dirs {
		breaks, err := Breaks(old, now, dir)
		if err != nil {
			t.Errorf("%s cannot be imported any more: %v", dir, err)
		}
		for _, b := range breaks {
			t.Errorf("%s: %s; programs may rely on it, so keep it and add a new name beside it", dir, b)
		}
	}
}

package repotest

import (
	"io/fs"
	"os"
	"os/exec"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	codeBlock   = regexp.MustCompile("(?ms)^ *```.*?^ *```$")
	codeSpan    = regexp.MustCompile("`[^`\n]*`")
	link        = regexp.MustCompile(`\]\(([^):\s]+)\)`) // a URL has a colon
	heading     = regexp.MustCompile(`(?m)^#+ (.*)$`)
	notInAnchor = regexp.MustCompile(`[^\pL\pN _-]`)
)

// TestLinks follows every link to a file or a heading, in the repository and in the manual that the
// packages install.
func TestLinks(t *testing.T) {
	packaged := t.TempDir()
	if out, err := exec.Command("packaging/manual", packaged).CombinedOutput(); err != nil {
		t.Fatalf("packaging/manual: %v\n%s", err, out)
	}
	for name, dir := range map[string]string{"repository": ".", "package": packaged} {
		t.Run(name, func(t *testing.T) { followLinks(t, os.DirFS(dir)) })
	}
}

func followLinks(t *testing.T, tree fs.FS) {
	prose := func(page string) string {
		b, err := fs.ReadFile(tree, page)
		if err != nil {
			t.Fatal(err)
		}
		return codeBlock.ReplaceAllString(string(b), "")
	}
	followed := 0
	err := fs.WalkDir(tree, ".", func(page string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && page != "." && (d.Name()[0] == '.' || d.Name() == "node_modules" || d.Name() == "dist") {
			return fs.SkipDir
		}
		if path.Ext(page) != ".md" {
			return nil
		}
		for _, m := range link.FindAllStringSubmatch(codeSpan.ReplaceAllString(prose(page), ""), -1) {
			followed++
			file, anchor, _ := strings.Cut(m[1], "#")
			target := page
			if file != "" {
				target = path.Join(path.Dir(page), file)
			}
			if _, err := fs.Stat(tree, target); err != nil {
				t.Errorf("%s links to %s: there is no such file", page, m[1])
			} else if anchor != "" && !slices.Contains(anchors(prose(target)), anchor) {
				t.Errorf("%s links to %s: there is no such heading", page, m[1])
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if followed < 100 {
		t.Errorf("only %d links were found", followed)
	}
}

// anchors returns the names by which GitHub's links reach the headings of a page.
func anchors(page string) (all []string) {
	for _, m := range heading.FindAllStringSubmatch(page, -1) {
		all = append(all, strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-"))
	}
	for _, m := range invisibleAnchor.FindAllStringSubmatch(page, -1) {
		all = append(all, m[1])
	}
	return all
}

// invisibleAnchor keeps a released link working after its heading is gone.
var invisibleAnchor = regexp.MustCompile(`<a id="([\w-]+)"></a>`)

package repotest

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"
)

// pageWidth is the greatest number of characters in a line of prose.
const pageWidth = 120

var (
	// The generated pages take their lines from the source.
	generatedPages = []string{"docs/commands.md", "docs/configuration.md", "docs/errors.md"}
	// Tables, headings, comments, pictures and fences cannot be wrapped.
	notProse = regexp.MustCompile("^ *(\\||#|<|!\\[|```|$)")
	listItem = regexp.MustCompile(`^ *([-*+>]|\d+\.) `)
	// A line may break between words, but not within a code span.
	unbroken = regexp.MustCompile("(`[^`]*`|\\S)+")
)

// TestWidthOfEveryPage checks the width of every page. With -update it wraps the lines that are too long.
func TestWidthOfEveryPage(t *testing.T) {
	err := filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && path != "." && (d.Name()[0] == '.' || d.Name() == "node_modules" || d.Name() == "dist") {
			return fs.SkipDir
		}
		if filepath.Ext(path) != ".md" || slices.Contains(generatedPages, filepath.ToSlash(path)) {
			return nil
		}
		b, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		switch wrapped := wrapProse(string(b), pageWidth); {
		case wrapped == string(b):
		case *update:
			return os.WriteFile(path, []byte(wrapped), 0o644)
		default:
			t.Errorf("%s has lines of more than %d characters: go test -run TestWidthOfEveryPage ./internal/repotest -update", path, pageWidth)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// wrapProse moves the end of each long line to the next line of its paragraph. It leaves all other lines as they are.
func wrapProse(page string, width int) string {
	lines, code := strings.Split(page, "\n"), false
	for i := 0; i < len(lines); i++ {
		line := lines[i]
		if strings.HasPrefix(strings.TrimSpace(line), "```") {
			code = !code
		}
		if code || notProse.MatchString(line) || utf8.RuneCountInString(line) <= width {
			continue
		}
		indent := max(len(listItem.FindString(line)), len(line)-len(strings.TrimLeft(line, " ")))
		cut := 0
		for _, word := range unbroken.FindAllStringIndex(line, -1) {
			head, tail := line[:word[0]], line[word[0]:]
			fits := utf8.RuneCountInString(head) <= width+1
			if word[0] > indent && (fits || cut == 0) && !notProse.MatchString(tail) && !listItem.MatchString(tail+" ") {
				cut = word[0]
			}
		}
		if cut == 0 {
			continue // one long word
		}
		lines[i] = strings.TrimRight(line[:cut], " ")
		rest := strings.Repeat(" ", indent) + line[cut:]
		if i+1 < len(lines) && !notProse.MatchString(lines[i+1]) && !listItem.MatchString(lines[i+1]) {
			lines[i+1] = rest + " " + strings.TrimLeft(lines[i+1], " ")
		} else {
			lines = slices.Insert(lines, i+1, rest)
		}
	}
	return strings.Join(lines, "\n")
}

func TestWrapProse(t *testing.T) {
	for _, c := range []struct{ page, want string }{
		{"one two three\nfour\n", "one two\nthree four\n"},
		{"- one two three\n- four\n", "- one two\n  three\n- four\n"},
		{"one `two three`\n", "one\n`two three`\n"},
		{"one twoooo - three\n", "one\ntwoooo -\nthree\n"},
		{"ééééé éééé\n", "ééééé éééé\n"},
		{"| one two three |\n```\none two three\n```\n", "| one two three |\n```\none two three\n```\n"},
	} {
		if got := wrapProse(c.page, 10); got != c.want {
			t.Errorf("%q is wrapped as %q, want %q", c.page, got, c.want)
		}
	}
}

package command

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/quorate/quorate/cmd/peer/internal/cmdline"
	"github.com/quorate/quorate/internal/problem"
)

// TestPrintedCommands parses each command that the module's messages mention, both as written and as printed for a user
// who passed --socket.
func TestPrintedCommands(t *testing.T) {
	t.Parallel()
	app := App()
	app.Setup()
	root, found := cmdline.AppLevel(app), 0
	for place, text := range sourceTexts(t, "../../..") {
		for _, printed := range commandsIn(root, text) {
			found++
			if err := checkParses(root, printed); err != nil {
				t.Errorf("%s: %q: %v\n\tin %q", place, printed, err, text)
			}
		}
	}
	if found < 200 {
		t.Errorf("only %d commands were found", found)
	}
	for _, text := range []string{
		"see peer staus", "run peer queue show", "then peer status --all", "stop it, and type peer reset there",
		"run peer queue limit -- -x --clear",
	} {
		if all := commandsIn(root, text); len(all) != 1 || checkParses(root, all[0]) == nil {
			t.Errorf("%q is accepted: %q", text, all)
		}
	}
}

var shellWord = regexp.MustCompile(`(?:'[^']*'|"[^"]*"|\S)+`)

func checkParses(root cmdline.Level, printed string) error {
	for _, text := range []string{printed, commandLine{cmdline.Line{Path: []cmdline.Level{root}}}.rewriteCommands(printed, "--socket s")} {
		words := shellWord.FindAllString(text, -1)
		if i := slices.IndexFunc(words, func(w string) bool { return strings.ContainsRune("<>|&", rune(w[0])) }); i >= 0 {
			words = words[:i]
		}
		l, err := cmdline.Parse(root, words)
		if err != nil {
			return err
		}
		if l.Last().Name == "reset" && !strings.Contains(text, "--data-dir") {
			return cmdline.Usage(l.Path, "--data-dir is missing", "")
		}
	}
	return nil
}

var peerWord = regexp.MustCompile(`(?:^|[^\w/.-])(peer ([a-z][a-z-]*))`)

// commandsIn returns what the status page sets apart as a command, and whatever else begins with the name of one.
func commandsIn(root cmdline.Level, text string) (all []string) {
	for _, at := range peerWord.FindAllStringSubmatchIndex(text, -1) {
		first := problem.Pieces(text[at[2]:])[0].Text
		apart := at[2] > 0 && slices.Contains(problem.Pieces(text), problem.Piece{Text: first, Command: true})
		if _, err := cmdline.Parse(root, []string{"peer", "help", text[at[4]:at[5]]}); err == nil || apart {
			first, _, _ = strings.Cut(first, "\n")
			first, _, _ = strings.Cut(first, "`")
			all = append(all, first)
		}
	}
	return all
}

// sourceTexts returns the module's strings by position, except for help. Run-time values become X, and names become one
// that begins with a dash.
func sourceTexts(t *testing.T, root string) map[string]string {
	texts, files := map[string]string{}, token.NewFileSet()
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && slices.Contains([]string{".git", "cluster-test", "dist", "testdata", "share"}, d.Name()):
			return fs.SkipDir
		case !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go"):
			return nil
		}
		file, err := parser.ParseFile(files, path, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		ast.Inspect(file, func(n ast.Node) bool {
			if v, ok := n.(*ast.ValueSpec); ok && file.Name.Name == "command" && v.Names[0].Name == "configKeys" {
				return false // the help of the configuration
			}
			if kv, ok := n.(*ast.KeyValueExpr); ok {
				key, _ := kv.Key.(*ast.Ident)
				return key == nil || (key.Name != "Usage" && key.Name != "Description")
			}
			e, _ := n.(ast.Expr)
			text := textOf(e)
			if strings.Contains(text, "peer ") {
				texts[files.Position(n.Pos()).String()] = text
			}
			return !strings.Contains(text, "peer ")
		})
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return texts
}

var formatVerb = regexp.MustCompile(`%(\[\d+\])?[-+ #0]*[0-9.]*[a-zA-Z]`)

func textOf(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.BasicLit:
		if text, err := strconv.Unquote(e.Value); err == nil {
			return text
		}
	case *ast.BinaryExpr:
		if e.Op == token.ADD {
			return textOf(e.X) + textOf(e.Y)
		}
	case *ast.CallExpr:
		f, ok := e.Fun.(*ast.SelectorExpr)
		if !ok || len(e.Args) == 0 {
			break
		}
		args := e.Args
		switch f.Sel.Name {
		case "commandText", "SiblingCommand":
			return "peer " + textOf(args[0])
		case "Name":
			return "-- -x"
		case "Fprintf":
			args = args[1:]
			fallthrough
		case "Sprintf", "Errorf", "logf", "addNote", "note", "printf":
			return formatVerb.ReplaceAllStringFunc(textOf(args[0]), func(string) string {
				args = args[min(1, len(args)):]
				if len(args) == 0 {
					return "X"
				}
				return textOf(args[0])
			})
		}
	}
	return "X"
}

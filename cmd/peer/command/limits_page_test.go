package command

import (
	"fmt"
	"go/ast"
	"go/constant"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"
)

const limitsHead = `# Limits

The last column gives the Go error and the HTTP status when a limit is exceeded. This page is generated from the source.

| resource | limit | when exceeded |
|---|---|---|
`

const limitsFoot = `
## The length of a queue

A queue is made for up to about 100,000 jobs. Nothing enforces that, but every consuming process caches all jobs of its
queue, and loads them before it takes the first. Together with its etcd member, such a process needs about 1.5 KB for
each waiting job, and more for large payloads. Workers of River and asynq need no such memory; see the
[figures](figures.md#jobs-beside-river-and-asynq). A much longer queue can also make the metrics of all queues time out.
`

// TestPagesOfLimits checks that docs/limits.md has the numbers of the source.
func TestPagesOfLimits(t *testing.T) {
	page, source := limitsHead, constants{}
	for _, l := range limits {
		page += fmt.Sprintf("| %s | %s | %s |\n", l.what, l.unit.text(source.number(t, l.source)), l.beyond)
	}
	page += limitsFoot
	path := filepath.Join(docs, "limits.md")
	if *update {
		if err := os.WriteFile(path, []byte(page), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := os.ReadFile(path); err != nil || string(got) != page {
		t.Errorf("%s differs from the source (%v); run `go test -run TestPages ./cmd/peer/command -update`", path, err)
	}
}

func (u unit) text(n int64) string {
	const year = 365 * 24 * time.Hour
	switch d := time.Duration(n); {
	case u == inTime && d%year == 0:
		return fmt.Sprintf("%d years", int64(d/year))
	case u == inTime:
		return d.String()
	case u == inBytes && n%(1<<20) == 0:
		return grouped(n>>20) + " MiB"
	case u == inBytes && n%(1<<10) == 0:
		return grouped(n>>10) + " KiB"
	case u == inBytes:
		return grouped(n) + " bytes"
	}
	return grouped(n)
}

func grouped(n int64) string {
	if n < 1000 {
		return strconv.FormatInt(n, 10)
	}
	return fmt.Sprintf("%s,%03d", grouped(n/1000), n%1000)
}

// constants has the expressions of package-level constants, by directory and name. Most limits are not
// exported, so they are read from the source.
type constants map[string]map[string]ast.Expr

func (c constants) number(t *testing.T, source string) int64 {
	dir, name, _ := strings.Cut(source, " ")
	n, _ := constant.Int64Val(c.value(t, dir, ast.NewIdent(name)))
	return n
}

func (c constants) value(t *testing.T, dir string, e ast.Expr) constant.Value {
	switch e := e.(type) {
	case *ast.BasicLit:
		return constant.MakeFromLiteral(e.Value, e.Kind, 0)
	case *ast.ParenExpr:
		return c.value(t, dir, e.X)
	case *ast.Ident:
		if def := c.of(t, dir)[e.Name]; def != nil {
			return c.value(t, dir, def)
		}
	case *ast.SelectorExpr:
		if d, ok := map[string]time.Duration{"Millisecond": time.Millisecond, "Second": time.Second, "Minute": time.Minute, "Hour": time.Hour}[e.Sel.Name]; ok {
			return constant.MakeInt64(int64(d))
		}
	case *ast.BinaryExpr:
		x, y := c.value(t, dir, e.X), c.value(t, dir, e.Y)
		switch e.Op {
		case token.SHL:
			by, _ := constant.Uint64Val(y)
			return constant.Shift(x, e.Op, uint(by))
		case token.ADD, token.SUB, token.MUL:
			return constant.BinaryOp(x, e.Op, y)
		}
	}
	t.Fatalf("%s: %v is no constant that this test can compute; see limits_table_test.go", dir, e)
	return nil
}

func (c constants) of(t *testing.T, dir string) map[string]ast.Expr {
	if c[dir] != nil {
		return c[dir]
	}
	c[dir] = map[string]ast.Expr{}
	files, _ := filepath.Glob(filepath.Join(docs, "..", dir, "*.go"))
	for _, path := range files {
		if strings.HasSuffix(path, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for _, decl := range file.Decls {
			if d, ok := decl.(*ast.GenDecl); ok && d.Tok == token.CONST {
				for _, spec := range d.Specs {
					for i, e := range spec.(*ast.ValueSpec).Values {
						c[dir][spec.(*ast.ValueSpec).Names[i].Name] = e
					}
				}
			}
		}
	}
	return c[dir]
}

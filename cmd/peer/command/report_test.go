package command_test

import (
	"archive/zip"
	"bytes"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode"

	"github.com/quorate/quorate/cmd/peer/command"
)

// cluster runs a command, which must succeed.
func cluster(t *testing.T, args ...string) (stdout, stderr string) {
	t.Helper()
	app, out, errs := acme()
	if code := command.Run(t.Context(), app, append([]string{"acme", "cluster"}, args...)); code != 0 {
		t.Fatalf("%q exits with %d: %s", args, code, errs)
	}
	return out.String(), errs.String()
}

// No report can send control sequences to the terminal or forge a line.
func FuzzReportShow(f *testing.F) {
	const index = `{"format": 1, "cluster": "X", "machines": [{"name": "X", "id": "X", "dir": "a"}, {"name": "X", "missing": "X"}]}`
	const all = `{"time": "2026-01-01T03:00:00Z", "type": "X_failed", "name": "X", "text": "X", "by": "X", ` +
		`"error": "eX", "quorate": "X", "problems": [{"code": "X", "what": "X", "why": "X"}]}`
	for _, text := range []string{`a`, `\u001b[2J`, `\nforged`, `\u202e`, `\r`} {
		f.Add(strings.ReplaceAll(index, "X", text), strings.ReplaceAll(all, "X", text))
	}
	f.Add(index, "\x1b\xff\nforged")
	f.Fuzz(func(t *testing.T, index, content string) {
		var b bytes.Buffer
		z := zip.NewWriter(&b)
		for _, name := range []string{"report.json", "a/status.json", "a/versions.json", "a/journal.jsonl", "a/trouble.txt"} {
			w, _ := z.Create(name)
			io.WriteString(w, index)
			index = content
		}
		z.Close()
		file := filepath.Join(t.TempDir(), "report.zip")
		os.WriteFile(file, b.Bytes(), 0o600)
		app, out, errs := acme()
		code := command.Run(t.Context(), app, []string{"acme", "cluster", "report", "show", file})
		text := out.String() + errs.String()
		if code > 1 || strings.Contains(text, "\nforged") || strings.ContainsFunc(text, func(r rune) bool { return r != '\n' && !unicode.IsPrint(r) }) {
			t.Errorf("exit code %d: %q", code, text)
		}
	})
}

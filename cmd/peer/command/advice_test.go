package command

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/quorate/quorate/cmd/peer/internal/cmdline"
)

// Messages refer to documentation pages by their installed path.
func TestInstalledPages(t *testing.T) {
	was := docDir
	docDir = t.TempDir()
	defer func() { docDir = was }()
	if err := os.Mkdir(filepath.Join(docDir, "docs"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(docDir, "docs/operations.md"), nil, 0o644); err != nil {
		t.Fatal(err)
	}
	l := commandLine{cmdline.Line{Path: []cmdline.Level{{Name: "peer"}}}}
	want := "see " + docDir + "/docs/operations.md, and docs/recipes.md"
	if got := l.rewriteCommands("see docs/operations.md, and docs/recipes.md", ""); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

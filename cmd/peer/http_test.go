//go:build unix

package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/quorate/quorate/internal/testenv"
)

// Every command in docs/http.md prints the output shown below it, where … is a wildcard.
func TestHTTPPage(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	page, err := os.ReadFile("../../docs/http.md")
	if err != nil {
		t.Fatal(err)
	}
	var script, end strings.Builder
	script.WriteString("exec peer dev --dir $Q/d &dev&\nenv PEER_SOCKET=$Q/d/peer.sock\nexec peer wait-ready --quorum\n")
	ran := 0
	for _, block := range fence.FindAllStringSubmatch(string(page), -1) {
		if block[1] != "console" {
			continue
		}
		for _, example := range strings.Split("\n"+block[2], "\n$ ")[1:] {
			ran++
			command, output, _ := strings.Cut(example, "\n")
			command = strings.ReplaceAll(command, "'", "''")
			if daemon, ok := strings.CutSuffix(command, " &"); ok {
				fmt.Fprintf(&script, "! exec sh -c 'exec %s' &bg%d&\n", daemon, ran)
				fmt.Fprintf(&end, "kill -INT bg%d\nwait bg%[1]d\n", ran)
				continue
			}
			want := regexp.QuoteMeta(strings.TrimSpace(output))
			want = strings.NewReplacer("…", ".*", "\n", `\n`, "'", "''").Replace(want)
			fmt.Fprintf(&script, "shows '^%s$' sh -c '%s'\n", want, command)
		}
	}
	if ran < 5 {
		t.Fatalf("only %d commands found", ran)
	}
	file := filepath.Join(t.TempDir(), "http.txtar")
	if err := os.WriteFile(file, []byte(script.String()+end.String()+"kill -INT dev\nwait dev\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	testscript.Run(t, params(testscript.Params{Files: []string{file}}))
}

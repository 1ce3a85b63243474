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

// TestHelpExamples runs the examples of the help in a shell, on one node.
func TestHelpExamples(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	source, err := os.ReadFile("command/help_examples.go")
	if err != nil {
		t.Fatal(err)
	}
	examples := regexp.MustCompile("`(peer (\\S+).*?)( &)?`,").FindAllStringSubmatch(string(source), -1)
	if len(examples) < 40 {
		t.Fatalf("only %d examples found", len(examples))
	}
	// started has the line that waits until a background example works. LOG is its output.
	started := map[string]string{
		"dev":      "waitfor LOG PEER_SOCKET",
		"run":      "env PEER_SOCKET=$Q/s/peer.sock",
		"events":   "waitfor LOG '\\d:\\d'",
		"page":     "waitfor LOG http://",
		"kv":       "waitfor LOG watching",
		"schedule": "shows backup peer schedule ls",
		"registry": "waitfor LOG registered",
		"setting":  "waitfor LOG ^ran$",
		"files":    "waitfor LOG ^ran$",
	}
	script := `cd $Q
exec sh -c 'printf "data_dir: $Q/d\nsocket: $Q/s/peer.sock\n" >peer.yaml; mkdir public; echo hello >public/index.html'
exec sh -c 'printf "#!/bin/sh\necho ran\n" | tee backup.sh scheduler.sh reload.sh; chmod +x *.sh'
`
	stop := ""
	for i, m := range examples {
		line := strings.ReplaceAll(m[1], "'", "''")
		switch {
		case m[3] != "":
			log := fmt.Sprint("log", i)
			// The shell hides the exit code after the signal, which differs between commands.
			script += fmt.Sprintf("exec sh -c '%s >%s 2>&1 & trap \"kill $!; wait; exit 0\" INT; wait; exit 1' &%[2]s&\n", line, log)
			script += strings.ReplaceAll(started[m[2]], "LOG", log) + "\n"
			stop = fmt.Sprintf("kill -INT %s\nwait %[1]s\n", log) + stop
		case strings.Contains(line, "--safe-to-stop"): // a single node never is
			script += fmt.Sprintf("exits 3 sh -c '%s'\n", line)
		case strings.Contains(line, "--check"): // a busy machine may need attention
			script += fmt.Sprintf("exec sh -c '%s || test $? = 3'\n", line)
		default:
			script += fmt.Sprintf("exec sh -c '%s'\n", line)
		}
	}
	file := filepath.Join(t.TempDir(), "examples.txtar")
	if err := os.WriteFile(file, []byte(script+stop), 0o600); err != nil {
		t.Fatal(err)
	}
	testscript.Run(t, params(testscript.Params{Files: []string{file}}))
}

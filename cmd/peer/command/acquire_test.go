package command_test

import (
	"strings"
	"testing"

	"github.com/quorate/quorate/cmd/peer/command"
)

// Other tools take CMD as one shell string. The error shows their users the equivalent.
func TestShellLine(t *testing.T) {
	for _, tt := range []struct{ cmd, do string }{
		{"echo a && echo b", "sh -c 'echo a && echo b'"},
		{"/usr/bin/backup --all", "sh -c '/usr/bin/backup --all'"},
		{"NICE=1", "sh -c"},
		{"cd", "sh -c cd"},
		{"no-such-program", "name an executable file"},
	} {
		for _, under := range []string{"lock", "semaphore --limit 2", "election run"} {
			app, _, errs := acme()
			args := append([]string{"acme", "cluster"}, strings.Fields(under)...)
			code := command.Run(t.Context(), app, append(args, "x", "--", tt.cmd))
			if code != 127 || !strings.Contains(errs.String(), tt.do) {
				t.Errorf("%s %q exited with %d: %s", under, tt.cmd, code, errs)
			}
		}
	}
}

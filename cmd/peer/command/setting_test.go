package command_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/quorate/quorate/cmd/peer/command"
)

// Invalid input is rejected before a node is contacted; there is none here.
func TestSettingRefuses(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "conf")
	if err := os.WriteFile(file, []byte("[section]\nx = 1\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		args, stdin string
		code        int
		says        string
	}{
		{"set x ''", "", 1, "the value is empty"},
		{"set x -", "\n", 1, "the value is empty"},
		{"set x - --text", "", 1, "the value is empty"},
		{"set x -", `{"rps": 1,}`, 1, "begins like JSON, but is not valid JSON"},
		{"set x -", `{“rps”: 1}`, 1, "add --text if it is meant to be text"},
		{"set x -", "caf\xe9", 1, "is not UTF-8"},
		{"set x -", "\xff\xfe1\x00", 1, "is not UTF-8"},
		{"set x --file " + file, "", 1, "begins like JSON"},
		{"set x --file " + dir + "/none", "", 1, "no such file"},
		{"set x --file " + dir, "", 1, "is a directory"},
		{"set x 1 --file " + file, "", 2, "both VALUE and --file are given"},
		{"set x", "", 2, "VALUE is missing"},
		{"set '' 1", "", 2, "NAME is empty"},
		{"set x 1 --if-version=-1", "", 2, "versions begin at 1"},
		{"rollback x last", "", 2, `VERSION is "last"`},
		{"rollback x 0", "", 2, `VERSION is "0"`},
		{"watch x --file ''", "", 2, "--file is empty"},
		{"watch x --file " + dir, "", 1, "it is not a regular file"},
		{"watch x --file " + dir + "/none/conf", "", 1, "cannot be written"},
		{"watch x --file " + file + "/conf", "", 1, "cannot be written"},
		{"set x 1 --wait ''", "", 2, "--wait is empty"},
		{"watch x --time-limit 1s", "", 2, "--time-limit needs CMD"},
		{"watch x --time-limit=-1s -- true", "", 2, "cannot be negative"},
		{"watch x --service y", "", 2, "need --file or CMD"},
		{"watch x -o json -- true", "", 2, "cannot be used with"},
		{"watch x -- no-such-command", "", 127, "no such command"},
	} {
		app, out, errs := acme()
		app.Reader = strings.NewReader(tt.stdin)
		args := strings.Fields("acme cluster setting --socket " + dir + "/none " + tt.args)
		for i := range args {
			args[i] = strings.Trim(args[i], "'")
		}
		if code := command.Run(t.Context(), app, slices.Clone(args)); code != tt.code || !strings.Contains(errs.String(), tt.says) || out.Len() > 0 {
			t.Errorf("%s: exited with %d: %s%s", tt.args, code, errs, out)
		}
	}
}

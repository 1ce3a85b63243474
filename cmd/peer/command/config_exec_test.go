package command

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"
)

// In a flag or a variable a command takes the rest of the text.
func TestJoinWithCommand(t *testing.T) {
	join := configKeys[slices.IndexFunc(configKeys, func(k configKey) bool { return k.path == "join" })]
	for text, want := range map[string][]string{
		"exec:peers --filter a=1,b=2":       {"exec:peers --filter a=1,b=2"},
		"n1, n2 exec:getent hosts n1 n2":    {"n1", "n2", "exec:getent hosts n1 n2"},
		"[n1;exec: /bin/peers]":             {"n1", "exec: /bin/peers"},
		"dns: app,myexec:4780,exec:4780 n1": {"dns:app", "myexec:4780", "exec:4780", "n1"},
	} {
		if got := join.split(text); !slices.Equal(got, want) {
			t.Errorf("%s is read as %q", text, got)
		}
	}
}

func TestCommandFindsMachines(t *testing.T) {
	for _, tt := range []struct {
		entry, found, err string
	}{
		{`exec:printf '# zone a\n10.0.0.1  n1.local\r\n\n "n2"'`, "10.0.0.1 n2", ""},
		{`exec:sh -c "echo n1; echo no credentials >&2; exit 2"`, "n1", "exit status 2: no credentials"},
		{`exec:sh -c "echo n1; sleep 3 &"`, "n1", ""}, // as for a backup command, a process that it leaves is no failure
		{`exec:/nowhere/peers`, "", "no such file"},
	} {
		s := &daemonConfig{}
		s.Join = []string{"n7", tt.entry}
		if err := s.setUpDiscovery(); err != nil || !slices.Equal(s.Join, []string{"n7"}) || !strings.Contains(s.yaml(false), "exec:") {
			t.Fatalf("%s: join is %q, %v; shown as\n%s", tt.entry, s.Join, err, s.yaml(false))
		}
		found, err := s.Discover(t.Context())
		if strings.Join(found, " ") != tt.found || (err == nil) != (tt.err == "") || (err != nil && !strings.Contains(err.Error(), tt.err)) {
			t.Errorf("%s finds %q, %v", tt.entry, found, err)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if found, err := discoverByCommand(ctx, []string{"sh", "-c", "printf 10.0.0.1; sleep 600"}); found != nil ||
		err == nil || !strings.Contains(err.Error(), "timed out") {
		t.Errorf("a command that hangs finds %q, %v", found, err)
	}
	for entry, why := range map[string]string{"exec:": "no command", "exec:peers | sort": "no shell", "exec:peers 'a": "is not closed"} {
		s := &daemonConfig{}
		s.Join = []string{entry}
		if err := s.setUpDiscovery(); err == nil || !strings.Contains(err.Error(), why) {
			t.Errorf("%s: %v", entry, err)
		}
	}
}

func FuzzCommandWords(f *testing.F) {
	for _, s := range []string{"", "a b", `a "b c" ''`, `'`, "a|b", "\xff x"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, line string) {
		if argv, err := splitCommand(line); err == nil && (len(argv) == 0 || argv[0] == "") {
			t.Errorf("%q is taken without a program: %q", line, argv)
		}
	})
}

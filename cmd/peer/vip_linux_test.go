package main

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/quorate/quorate/internal/lan"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node/nodetest"
)

func TestVIP(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	l, err := lan.New(1)
	if err != nil {
		t.Skip(err)
	}
	defer l.Close()
	n := nodetest.New(t)
	for _, tc := range []struct {
		line string
		cmd  []string
		code int
		says string
	}{
		{"web", nil, 2, "ADDRESS is missing"},
		{"10.98.0.100 fd98::100", nil, 2, "the name of the election comes first"},
		{"web 10.98.0.100,fd98::100", nil, 2, "each address a word of its own"},
		{"web 10.98.0.100/24 dev lan0", nil, 2, "named by --device"},
		{"web 10.98.0.100 --device=", nil, 2, "--device is empty"},
		{"web 10.98.0.100 --ttl 499ms", nil, 2, "the minimum is 500ms"},
		{"web 10.98.0.100 --check /bin/true", nil, 2, "tcp://HOST:PORT"},
		{"web 10.98.0.0/24", nil, 2, "the whole subnet"},
		{"web 10.97.0.100", nil, 1, "give --device"},
		{"web 10.98.0.1", nil, 1, "an address of this machine already"},
		{"web 10.98.0.100", []string{"no-such-command"}, 127, "no such command"},
		{"web 10.98.0.100 fd98::100/64", []string{"sh", "-c", `test "$PEER_FENCE" -gt 0 && exit 42`}, 42, "this machine acquired the virtual IP (fence "},
		{"web 10.97.0.100/24 --device lan0", []string{"true"}, 0, "this machine released the virtual IP"},
	} {
		args := append([]string{"vip", "--socket", n.Socket()}, strings.Fields(tc.line)...)
		if tc.cmd != nil {
			args = append(append(args, "--"), tc.cmd...)
		}
		var output []byte
		peer := exec.CommandContext(t.Context(), "peer", args...)
		l.Machines[0].Do(func() { output, err = peer.CombinedOutput() })
		if peer.ProcessState.ExitCode() != tc.code || !strings.Contains(string(output), tc.says) {
			t.Errorf("%s %q: %v: %s", tc.line, tc.cmd, err, output)
		}
	}
	if left, err := l.Machines[0].IP("address show"); err != nil || strings.Contains(left, ".100") || strings.Contains(left, "::100") {
		t.Errorf("an address is left: %s, %v", left, err)
	}
}

package upgrade

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Who had a turn while another one had it, or with a fence that is not above all before it, is
// found.
func TestOneByOne(t *testing.T) {
	for text, ok := range map[string]bool{
		"begin 3\nend 3\nbegin 7\nend 7\n": true,
		"begin 3\nend 3\nbegin 7\n":        true, // it has its turn
		"begin 3\nbegin 7\nend 3\nend 7\n": false,
		"begin 3\nend 3\nbegin 3\nend 3\n": false,
		"begin 7\nend 7\nbegin 3\nend 3\n": false,
		"begin 3\nend 4\n":                 false,
		"":                                 false,
	} {
		file := filepath.Join(t.TempDir(), "turns")
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := oneByOne(file, true); (err == nil) != ok {
			t.Errorf("%q: %v", text, err)
		}
	}
}

// A wrong name says which flag to correct.
func TestNoSuchCommit(t *testing.T) {
	dir := t.TempDir()
	if out, err := exec.Command("git", "init", "--quiet", dir).CombinedOutput(); err != nil {
		t.Fatalf("git init: %v: %s", err, out)
	}
	if _, err := From(t.Context(), dir, "0123abcd", Build{}, dir); err == nil || !strings.Contains(err.Error(), "--from") {
		t.Error(err)
	}
}

// A command or flag that is gone is found.
func TestLacks(t *testing.T) {
	program := func(help string) Build {
		file := filepath.Join(t.TempDir(), "peer")
		if err := os.WriteFile(file, []byte("#!/bin/sh\ncat <<'END'\n"+help+"\nEND\n"), 0o700); err != nil {
			t.Fatal(err)
		}
		return Build{Peer: file}
	}
	const help = "usage: peer\n\nflags:\n   --output FORMAT, -o FORMAT  print it\n   --help, -h  show this"
	for now, want := range map[string]string{
		help:                                     "",
		strings.Replace(help, "-o F", "-q F", 1): "has no flag -o",
		strings.Replace(help, "--output", "--put", 1): "has no flag --output",
	} {
		if _, err := Lacks(t.Context(), program(help), program(now)); (err == nil) != (want == "") || (err != nil && !strings.Contains(err.Error(), want)) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

// Commands are found under each heading, and not in the text before the lists.
func TestCommandsInGroups(t *testing.T) {
	const help = "peer - a service\n\n   text  that is indented\n\nstart a node:\n   dev  start one\n\ncommands:\n   kv  keys\n\nflags:\n   --help  show this\n"
	if got := strings.Join(names(helpCommand, part(help)), " "); got != "dev kv" {
		t.Errorf("commands %q", got)
	}
}

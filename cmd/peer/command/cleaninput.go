package command

import (
	"fmt"
	"os"
	"os/user"
	"path/filepath"
	"regexp"
	"strings"
)

// trimmed returns a value without the white space and quotes around it. Docker's --env-file keeps
// them, and pasted text often has them.
func trimmed(text string) string {
	for {
		was := text
		text = strings.TrimSpace(text)
		for _, pair := range []string{`""`, `''`, "“”", "‘’", "„“", "«»", "``"} {
			marks := []rune(pair)
			if rest, ok := strings.CutPrefix(text, string(marks[0])); ok {
				if rest, ok = strings.CutSuffix(rest, string(marks[1])); ok {
					text = rest
				}
			}
		}
		if text == was {
			return text
		}
	}
}

// unread matches shell syntax that no shell has expanded, such as $HOME in a configuration value.
var unread = regexp.MustCompile(`\$[A-Z_][A-Z0-9_]*|\$[({][^)}]*[)}]?|\\[ '"()&$]`)

// pathOf converts text, which no shell has expanded, to the path that the user meant. It expands ~
// to a home directory, and removes a URL scheme.
func pathOf(text string) (string, error) {
	path := text
	for was := ""; path != was; {
		was = path
		for _, scheme := range []string{"unix://", "file://", "unix:"} {
			path = strings.TrimPrefix(trimmed(path), scheme)
		}
	}
	if !strings.HasPrefix(path, "~") {
		return path, nil
	}
	name, rest, _ := strings.Cut(path[1:], "/")
	home, err := homeOf(name)
	if err != nil {
		return path, err
	}
	return filepath.Join(home, rest), nil
}

// homeOf is the home directory of a user, or of the current user if name is empty.
func homeOf(name string) (string, error) {
	if home := os.Getenv("HOME"); name == "" && filepath.IsAbs(home) {
		return home, nil
	}
	u, err := user.Current()
	if name != "" {
		u, err = user.Lookup(name)
	}
	if err != nil {
		return "", fmt.Errorf("~%s is not a home directory: %w", name, err)
	}
	return u.HomeDir, nil
}

// givenPath is like pathOf, for a path on the command line. But if a file named exactly text
// exists, givenPath returns text unchanged.
func givenPath(text string) string {
	if _, err := os.Lstat(text); err == nil {
		return text
	}
	if path, err := pathOf(text); err == nil {
		return path
	}
	return text
}

package problem

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"unicode/utf8"
)

// ShellQuote returns s as one shell word, quoted if necessary. So the commands in advice can be pasted,
// whatever a lock or a directory is called.
func ShellQuote(s string) string {
	plain := s != "" && strings.Trim(s, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789/._-+:@,") == ""
	if plain && !endsCommand(s) {
		return s
	}
	if !utf8.ValidString(s) || strings.ContainsFunc(s, func(r rune) bool { return !strconv.IsPrint(r) }) {
		q := strconv.Quote(s) // whose escapes are those of $'…' too
		return "$'" + strings.ReplaceAll(q[1:len(q)-1], "'", `\'`) + "'"
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}

// endsCommand reports whether [Pieces] would mistake the unquoted word for the end of a shell command. That happens if
// the word looks like part of the sentence around the command. Examples are "first", and a word that ends in a comma.
func endsCommand(word string) bool {
	spaced := " " + word + " "
	return indexUnquoted(spaced, atCommandEnd) < len(spaced)
}

// QuoteArg returns s as an argument of peer. It puts -- before a name that begins with -.
func QuoteArg(s string) string {
	if strings.HasPrefix(s, "-") {
		return "-- " + ShellQuote(s)
	}
	return ShellQuote(s)
}

// RejoinAdvice says what happens to a node that was reset. Resetting a second node before
// the first is back may destroy the cluster.
const RejoinAdvice = "the node rejoins as a new member and gets a fresh replica; do so on one node at a time"

// WritableAdvice returns advice on making dir writable for this process; err is the error of the failed
// write. The advice names the user by number, since root will most likely run the command.
func WritableAdvice(dir string, err error) string {
	if errors.Is(err, syscall.EROFS) {
		return "mount that disk read-write, or name " + ShellQuote(dir) + " in ReadWritePaths= of the unit"
	}
	if errors.Is(err, syscall.EMFILE) {
		return "raise the open file limit (LimitNOFILE= of the unit, or ulimit -n), then start again"
	}
	if errno, ok := errors.AsType[syscall.Errno](err); ok && !errors.Is(errno, fs.ErrPermission) {
		return "check that path and its disk, since permissions are not the cause: ls -la " + ShellQuote(dir)
	}
	if denied, ok := errors.AsType[*fs.PathError](err); ok && filepath.Clean(denied.Path) != filepath.Clean(dir) && deniesOwner(denied.Path) {
		return fmt.Sprintf("make it writable for this user: chown -R %d %s && chmod -R u+rwX %[2]s", os.Geteuid(), ShellQuote(dir))
	}
	if _, err := os.Lstat(dir); errors.Is(err, fs.ErrPermission) {
		return "let this user enter each directory above " + ShellQuote(dir)
	}
	if _, err := os.Readlink(dir); err == nil {
		dir += "/" // chown -R would change only the link
	}
	return fmt.Sprintf("make it writable for this user: chown -R %d %s && chmod 0700 %[2]s", os.Geteuid(), ShellQuote(dir))
}

// deniesOwner reports whether the mode of the file at path denies its owner reading or writing.
func deniesOwner(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode()&0o600 != 0o600
}

package pki

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"

	"github.com/quorate/quorate/internal/problem"
)

// ReadSecretFile reads a secret from a file that holds its one line. The file must be regular (or a link to one) and
// closed to others: no bits for group and others, except that root's file may be readable by the group of a process
// that is not root, as systemd's LoadCredential makes it. Errors wrap [ErrMode], [ErrSecret] or the cause,
// fs.ErrNotExist for instance. decode converts the content to UTF-8; this package imports only the standard library.
func ReadSecretFile(path string, decode func(string) string) (Secret, error) {
	b, err := readPrivate(path)
	if errors.Is(err, ErrMode) {
		return Secret{}, err
	}
	if err != nil {
		do := "check the path, the owner and the mode of the file"
		switch {
		case errors.Is(err, fs.ErrNotExist):
			do = fmt.Sprintf("on the first machine run `(umask 077; peer secret new > %s)`; on the others put the same line there", problem.ShellQuote(path))
		case errors.Is(err, syscall.EISDIR):
			do = "put the file there; a container engine makes a directory where the file that it should mount is missing: remove that one first"
		case errors.Is(err, fs.ErrPermission): // by uid, since a container's user names are unknown outside it
			do = fmt.Sprintf("if the node is to run as this user, run `chown %d %s` as root; else run this as the node's user",
				os.Geteuid(), problem.ShellQuote(path))
		}
		return Secret{}, fileError("secret-file", "cannot read the secret file "+path, do, err)
	}
	s, err := ParseSecret(decode(string(b)))
	if p, ok := errors.AsType[*problem.Error](err); ok {
		p.What += " (file " + path + ")"
	}
	return s, err
}

// WriteSecretFile atomically and durably creates a secret file with mode 0600, in an existing directory. If the file
// exists, the error wraps fs.ErrExist.
func WriteSecretFile(path string, s Secret) error {
	if s.IsZero() {
		return secretError("secret-empty", "there is no secret to write", "none was given", newSecretAdvice)
	}
	err := createFile(path, []byte(s.Text()+"\n"))
	if err == nil {
		return nil
	}
	do := "check that the directory is there, can be written to and has space"
	if errors.Is(err, fs.ErrExist) {
		do = "keep using the secret in it, or move it away first: a cluster is lost without its secret"
	}
	return fileError("secret-file", "cannot write the secret file "+path, do, err)
}

// fileError wraps an I/O error. It omits the cause's path, which what already names.
func fileError(code, what, do string, err error) error {
	why := err.Error()
	if p, ok := errors.AsType[*fs.PathError](err); ok {
		why = p.Err.Error()
	}
	return &problem.Error{Problem: problem.Problem{Code: code, What: what, Why: why, Do: do}, Err: err}
}

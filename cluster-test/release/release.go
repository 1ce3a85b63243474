// Package release reads former releases from the repository's history. Its tests hold the working tree to
// docs/compatibility.md: nothing that the latest release offers may be missing.
package release

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
)

// The commits of two releases. README.md says when they change.
const (
	// Latest is release 1.7.
	Latest = "82da854e"
	// Oldest is release 1.6, the oldest from which a cluster upgrades one node at a time.
	Oldest = "dc13484f"
)

// ErrNoCommit means that a complete clone lacks the commit.
var ErrNoCommit = errors.New("no such commit")

// Extract writes the files of a commit of the repository into dir, and returns the commit's abbreviated hash.
func Extract(ctx context.Context, repository, commit, dir string) (hash string, err error) {
	hash, err = git(ctx, repository, "rev-parse", "--short", "--verify", "--quiet", commit+"^{commit}")
	if err != nil {
		switch shallow, err := git(ctx, repository, "rev-parse", "--is-shallow-repository"); {
		case err != nil:
			return "", fmt.Errorf("commit %s can be read only in a git clone: %w", commit, err)
		case strings.TrimSpace(shallow) == "true":
			return "", fmt.Errorf("this clone is shallow and has no commit %s: run git fetch --unshallow", commit)
		}
		return "", fmt.Errorf("%s: %w", commit, ErrNoCommit)
	}
	archive, err := git(ctx, repository, "archive", commit)
	if err := errors.Join(err, os.MkdirAll(dir, 0o700)); err != nil {
		return "", err
	}
	tar := exec.CommandContext(ctx, "tar", "-xf", "-", "-C", dir)
	tar.Stdin = strings.NewReader(archive)
	if out, err := tar.CombinedOutput(); err != nil {
		return "", fmt.Errorf("unpack commit %s: %w: %s", commit, err, out)
	}
	return strings.TrimSpace(hash), nil
}

func git(ctx context.Context, dir string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, "git", append([]string{"-C", dir}, args...)...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("git %s: %w: %s", strings.Join(args, " "), err, &stderr)
	}
	return string(out), nil
}

package command

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node"
)

// setUpSnapshotCopy makes Config.CopySnapshot from snapshots.copy. A missing target is not an error, because a node
// must start while its backup server is down. Even a stat of such a target may block for ever. So each copy, and not
// the start, checks whether the path names a directory or a program.
func (s *daemonConfig) setUpSnapshotCopy() error {
	keeps := s.origins["snapshots.keep_copies"] + ": snapshots.keep_copies is "
	switch {
	case s.keepCopies < 0:
		return configError(fmt.Sprint(keeps, s.keepCopies), "it counts the copies that stay", "write a number such as 24, or leave it out to keep all")
	case s.keepCopies > 0 && s.copyTo == "":
		return configError(keeps+"set without snapshots.copy",
			"there are no copies to keep",
			"set snapshots.copy to a directory, or drop snapshots.keep_copies")
	case s.copyTo == "":
		return nil
	}
	path, _ := expandPath(s.copyTo)
	into := node.CopyInto(filepath.Clean(path), s.keepCopies)
	mutex := make(chan struct{}, 1)
	s.CopySnapshot = func(ctx context.Context, in node.SnapshotInfo) error {
		argv, err := wait.RunDetached(ctx, mutex, s.copyCommand)
		switch {
		case err != nil && ctx.Err() != nil:
			return errors.New("the target of snapshots.copy does not respond")
		case err != nil:
			return err
		case argv == nil:
			return into(ctx, in)
		}
		for i := 1; i < len(argv); i++ {
			argv[i] = strings.ReplaceAll(argv[i], "{}", in.Path)
		}
		_, err = runConfigured(ctx, argv)
		return err
	}
	if filepath.IsAbs(strings.Trim(path, `"'`)) && !strings.Contains(path, "{}") && !s.inDataDir(path) {
		return nil
	}
	_, err := s.copyCommand() // this does not access the target
	return err
}

// copyCommand returns the command of snapshots.copy, or nil for a directory.
func (s *daemonConfig) copyCommand() ([]string, error) {
	dir, argv, err := parseCopyTarget(s.copyTo)
	if err == nil && dir != "" && s.inDataDir(dir) {
		err = errors.New("it is inside data_dir, so the copies would be lost with the snapshots")
	}
	switch {
	case err != nil: // the error may appear in the status, and a command may contain a password
		return nil, configError(s.origins["snapshots.copy"]+": snapshots.copy cannot be used", err.Error(),
			"write a directory, as in /mnt/backups, or a command with {} for the file, as in rclone copy {} remote:backups")
	case argv != nil && s.keepCopies > 0:
		return nil, configError(s.origins["snapshots.keep_copies"]+": snapshots.keep_copies is set, and snapshots.copy is a command",
			"the node can delete copies only in a directory",
			"set snapshots.copy to a directory; or drop snapshots.keep_copies, and let the command delete old copies")
	}
	return argv, nil
}

func (s *daemonConfig) inDataDir(path string) bool {
	data, _ := filepath.Abs(s.DataDir)
	return s.DataDir != "" && strings.HasPrefix(filepath.Clean(path)+"/", data+"/")
}

// checkSnapshotCopy returns the mistakes in snapshots.copy that a node would find only at its first copy. A target that
// does not respond is not a mistake.
func (s *daemonConfig) checkSnapshotCopy(ctx context.Context) error {
	if s.copyTo == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, diagnoseTimeout)
	defer cancel()
	if _, err := wait.RunDetached(ctx, make(chan struct{}, 1), s.copyCommand); ctx.Err() == nil {
		return err
	}
	return nil
}

// parseCopyTarget reads the value of snapshots.copy as a directory or as a command.
func parseCopyTarget(text string) (dir string, argv []string, err error) {
	line, marked := bootstrap.CutKind(text, "exec")
	if !marked {
		line = text
	}
	argv, err = splitCommand(line)
	program := marked || strings.Contains(line, "{}")
	if err == nil && !program {
		_, missing := exec.LookPath(argv[0])
		program = missing == nil
	}
	switch {
	case !program:
		if dir, err = expandPath(text); err == nil && !filepath.IsAbs(dir) {
			err = errors.New("it is neither a path that begins with /, nor a program that is installed")
		}
		return filepath.Clean(dir), nil, err
	case err != nil:
		return "", nil, err
	case len(argv) == 1:
		argv = append(argv, "{}")
	case !slices.ContainsFunc(argv[1:], func(word string) bool { return strings.Contains(word, "{}") }):
		return "", nil, errors.New("no {} says which argument is the file")
	}
	return "", argv, nil
}

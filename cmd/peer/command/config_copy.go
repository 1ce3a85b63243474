package command

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/internal/durable"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node"
)

// copying makes Config.CopySnapshot from snapshots.copy. A target that is missing now is no error: a node
// must start while its backup server is down.
func (s *settings) copying() error {
	if s.copyTo == "" {
		return nil
	}
	dir, argv, err := copyTarget(s.copyTo)
	if err == nil && dir != "" && s.DataDir != "" {
		if data, _ := filepath.Abs(s.DataDir); strings.HasPrefix(dir+"/", data+"/") {
			err = errors.New("it is inside data_dir, so the copies would be lost with the snapshots")
		}
	}
	switch {
	case err != nil:
		return mend(s.origins["snapshots.copy"]+": snapshots.copy is "+shown(s.copyTo), err.Error(),
			"write a directory, as in /mnt/backups, or a command with {} for the file, as in rclone copy {} remote:backups")
	case dir != "":
		s.CopySnapshot = copyInto(dir)
	default:
		s.CopySnapshot = func(ctx context.Context, in node.SnapshotInfo) error {
			filled := slices.Clone(argv)
			for i := 1; i < len(filled); i++ {
				filled[i] = strings.ReplaceAll(filled[i], "{}", in.Path)
			}
			_, err := runConfigured(ctx, filled)
			return err
		}
	}
	return nil
}

// copyTarget reads the value of snapshots.copy as a directory or as a command.
func copyTarget(text string) (dir string, argv []string, err error) {
	line, marked := bootstrap.CutKind(text, "exec")
	if !marked {
		line = text
	}
	argv, err = commandWords(line)
	program := marked || strings.Contains(line, "{}")
	if err == nil && !program {
		_, missing := exec.LookPath(argv[0])
		program = missing == nil
	}
	switch {
	case !program:
		if dir, err = pathOf(text); err == nil && !filepath.IsAbs(dir) {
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

// copyInto returns a function that copies a snapshot into dir. A call on a dead network mount may never
// return. So the copy is left behind when ctx ends, and the node can stop.
func copyInto(dir string) func(context.Context, node.SnapshotInfo) error {
	turn := make(chan struct{}, 1)
	return func(ctx context.Context, in node.SnapshotInfo) error {
		_, err := wait.Apart(ctx, turn, func() (any, error) { return nil, copyWhole(in.Path, filepath.Join(dir, in.Name)) })
		switch {
		case err != nil && ctx.Err() != nil:
			return fmt.Errorf("%s does not answer", dir)
		case errors.Is(err, syscall.EROFS):
			return fmt.Errorf("%w; under systemd, the unit needs ReadWritePaths=%s", err, dir)
		}
		return err
	}
}

// copyWhole gives the copy its name only when it is complete on the disk. It creates no directory, since
// a missing one is usually a disk that is not mounted.
func copyWhole(from, to string) error {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := os.CreateTemp(filepath.Dir(to), ".copy-*.tmp")
	if err != nil {
		return fmt.Errorf("write into %s: %w", filepath.Dir(to), errors.Unwrap(err))
	}
	defer os.Remove(out.Name())
	_, err = io.Copy(out, in)
	if err = errors.Join(err, out.Sync(), out.Close()); err != nil {
		return err
	}
	if err := os.Rename(out.Name(), to); err != nil {
		return err
	}
	return durable.SyncDir(filepath.Dir(to))
}

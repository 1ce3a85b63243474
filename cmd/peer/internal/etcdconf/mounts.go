package etcdconf

import (
	"cmp"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/quorate/quorate/internal/disk"
)

// relativeTo returns path relative to dir, and whether path is dir or lies inside it.
func relativeTo(dir, path string) (rest string, ok bool) {
	rest, err := filepath.Rel(dir, path)
	return rest, err == nil && filepath.IsLocal(rest)
}

func sameFile(a, b string) bool {
	x, err := os.Stat(a)
	y, errB := os.Stat(b)
	return err == nil && errB == nil && os.SameFile(x, y)
}

// readLink returns the target of one of the process's links below /proc, as the process itself sees that path.
func (p process) readLink(link string) (string, error) {
	root, err := os.Readlink(p.procPath("root"))
	path, linkErr := os.Readlink(link)
	if rest, ok := relativeTo(root, path); ok {
		path = filepath.Join("/", rest)
	}
	return path, cmp.Or(err, linkErr)
}

// resolve translates an absolute path of the process p into a path that this process can open. It follows symbolic
// links itself, since the kernel would resolve an absolute link from this process's root.
func (p process) resolve(path string) string {
	const maxLinks = 40
	resolved, rest := "/", strings.Split(path, "/")
	for links := 0; len(rest) > 0; {
		next := filepath.Join(resolved, rest[0])
		to, err := os.Readlink(p.procPath("root", next))
		rest = rest[1:]
		if err != nil || next == "/" || links == maxLinks {
			resolved = next
			continue
		}
		links, rest = links+1, append(strings.Split(to, "/"), rest...)
		if filepath.IsAbs(to) {
			resolved = "/"
		}
	}
	return p.procPath("root", resolved)
}

func (p process) readFile(path string) ([]byte, error) {
	f, err := os.Open(p.resolve(path))
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, 1<<20))
}

// hostPath translates a path of the process p into a path on this host, or returns "" if there is none. The result is
// never a guess: it names the same file as same.
func (p process) hostPath(path, same string) string {
	root, _ := os.Readlink(p.procPath("root"))
	candidates := []string{path, filepath.Join(root, path)}
	ours := disk.ReadMounts("/proc/self/mountinfo")
	slices.SortStableFunc(ours, func(a, b disk.Mount) int { return len(a.Root) - len(b.Root) }) // a disk's own mount outlasts those made for a container
	for _, theirs := range disk.ReadMounts(p.procPath("mountinfo")) {
		rest, ok := relativeTo(theirs.Point, path)
		if !ok || (theirs.Point == "/" && strings.Contains(theirs.Type, "overlay")) { // a container's own files vanish when it stops
			continue
		}
		for _, m := range ours {
			if rest, ok := relativeTo(m.Root, filepath.Join(theirs.Root, rest)); ok && m.Device == theirs.Device {
				candidates = append(candidates, filepath.Join(m.Point, rest))
			}
		}
	}
	for _, c := range candidates {
		if sameFile(c, same) {
			return c
		}
	}
	return ""
}

// toHostPath returns the host's path of a file. It keeps a symbolic link if it can, since certificate renewals repoint
// such links.
func (p process) toHostPath(path string) (string, error) {
	file := p.resolve(path)
	if host := cmp.Or(p.hostPath(path, file), p.hostPath(strings.TrimPrefix(file, p.procPath("root")), file)); host != "" {
		return host, nil
	}
	return "", errors.New("no directory of this host is mounted there; copy it from " + file)
}

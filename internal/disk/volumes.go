package disk

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// ErrNotMounted means that a volume is missing or locked. That can end without an operator, so a restart may help.
var ErrNotMounted = errors.New("a volume is not mounted")

// Volumes are the file systems that a process has, and those that the machine's configuration names.
type Volumes struct {
	mounts []Mount  // sorted by the length of their mount points
	named  []string // the mount points of fstab
}

// ReadVolumes reads the kernel's mount table and /etc/fstab. It accesses no other file system.
func ReadVolumes() Volumes {
	fstab, _ := os.ReadFile("/etc/fstab")
	bootedBySystemd := !IsMissing("/run/systemd/system") && IsMissing("/run/systemd/container")
	return newVolumes(ReadMounts("/proc/self/mountinfo"), string(fstab), bootedBySystemd)
}

func newVolumes(mounts []Mount, fstab string, bootedBySystemd bool) Volumes {
	// A container has all its volumes before it starts, and its fstab is only that of the image. Its sign is a mounted
	// hostname, unless the machine has mounted that itself, as one with a read-only root does. /.dockerenv would be no
	// sign, since machines that were built from an image have it too.
	const hostname = "/etc/hostname"
	named := parseFstab(fstab)
	isMachine := bootedBySystemd || slices.Contains(named, hostname)
	if !isMachine && slices.ContainsFunc(mounts, func(m Mount) bool { return m.Point == hostname }) {
		return Volumes{}
	}
	slices.SortStableFunc(mounts, func(a, b Mount) int { return len(a.Point) - len(b.Point) })
	return Volumes{mounts: mounts, named: named}
}

// parseFstab returns the mount points, except for directories that are bound onto themselves.
func parseFstab(text string) (points []string) {
	for line := range strings.Lines(text) {
		f := strings.Fields(line)
		if len(f) < 3 || f[0][0] == '#' {
			continue
		}
		source, point := filepath.Clean(unescapeMount(f[0])), filepath.Clean(unescapeMount(f[1]))
		if filepath.IsAbs(point) && source != point {
			points = append(points, point)
		}
	}
	return points
}

// PointOf returns the mount point of the file system on which path lies, or would be created. It returns "" if that is
// not known. A directory that is bound onto itself is no mount point: systemd does that for ReadWritePaths= and
// StateDirectory=, whether or not the volume is there.
func (v Volumes) PointOf(path string) string {
	resolved, _ := resolveExisting(path)
	var at Mount
	for _, m := range v.mounts {
		ontoItself := m.Device == at.Device && m.Root == filepath.Join(at.Root, strings.TrimPrefix(m.Point, at.Point))
		if isWithin(resolved, m.Point) && (!ontoItself || m.isSubvolume()) {
			at = m
		}
	}
	return at.Point
}

// isSubvolume reports whether m shows a whole subvolume of btrfs. A nested one looks like a directory that is bound onto itself.
func (m Mount) isSubvolume() bool {
	return m.Type == "btrfs" && strings.Contains(m.Options+",", ",subvol="+m.Root+",")
}

// Missing returns what must be mounted before path is created, or "". That is the target of a dangling link, or a mount
// point above path on which nothing is mounted. The candidates are those of fstab, and recorded.
func (v Volumes) Missing(path, recorded string) string {
	resolved, dangling := resolveExisting(path)
	at := v.PointOf(path)
	if dangling != "" || at == "" {
		return dangling
	}
	given, _ := filepath.Abs(path)
	for _, point := range append([]string{recorded}, v.named...) {
		if !isWithin(given, point) && !isWithin(resolved, point) && !v.isLinkedAbove(resolved, point) {
			continue // it may be a share whose server is down, and must not be accessed
		}
		if p, _ := resolveExisting(point); isWithin(resolved, p) && len(p) > len(at) {
			return point
		}
	}
	return ""
}

// isLinkedAbove reports whether point leads to a directory above resolved, as /mnt/x does if /mnt is a link to /var/mnt.
// It accesses neither point itself nor an unrelated mount.
func (v Volumes) isLinkedAbove(resolved, point string) bool {
	dir, name := filepath.Dir(point), filepath.Base(point)
	isUnrelated := func(m Mount) bool { return isWithin(dir, m.Point) && !isWithin(resolved, m.Point) }
	if !strings.Contains(resolved+"/", "/"+name+"/") || slices.ContainsFunc(v.mounts, isUnrelated) {
		return false
	}
	dir, _ = resolveExisting(dir)
	return isWithin(resolved, filepath.Join(dir, name))
}

func isWithin(path, dir string) bool {
	return dir == "/" || dir != "" && strings.HasPrefix(path+"/", dir+"/")
}

// resolveExisting follows the links in the part of path that exists. dangling is the target of one that leads nowhere.
func resolveExisting(path string) (resolved, dangling string) {
	path, _ = filepath.Abs(path)
	resolved, err := filepath.EvalSymlinks(path)
	if err == nil {
		return resolved, ""
	}
	if target, linkErr := os.Readlink(path); linkErr == nil && errors.Is(err, fs.ErrNotExist) {
		if !filepath.IsAbs(target) {
			target = filepath.Join(filepath.Dir(path), target)
		}
		return path, target
	}
	if parent := filepath.Dir(path); parent != path {
		resolved, dangling = resolveExisting(parent)
		return filepath.Join(resolved, filepath.Base(path)), dangling
	}
	return path, ""
}

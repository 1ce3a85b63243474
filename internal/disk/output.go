package disk

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/quorate/quorate/internal/osdep"
)

// ErrNotRegular says that a path names a directory, a device or the like, which an [Output] must not replace.
var ErrNotRegular = errors.New("it is not a regular file, so it cannot be replaced")

// ErrOpenFile says that a path leads to a process's open file, as /dev/stdout does. Such a file has no name to replace.
var ErrOpenFile = errors.New("it is a link to a file that a process has open, so it cannot be replaced")

const maxLinks = 40 // as in Linux

// An Output is a file that is written for a user or for another program. It is replaced atomically, and keeps the
// protection that the user chose: its owner, mode, ACL and SELinux label. If Path is a symbolic link, a Shared output
// follows it at each write, and any other replaces it.
type Output struct {
	Path string
	Mode fs.FileMode // of a new file

	Umask     bool // the umask narrows the mode of a new file
	ForceMode bool // an existing file gets Mode too

	// Shared says that the file is another program's, which relies on its owner and mode. Write then fails with
	// fs.ErrPermission if it cannot keep the owner. Otherwise such a file is written as a new one, and so is one that is
	// open to more of the world than Mode allows: a key must not be published because its name was in use.
	Shared bool

	// DirOwner gives a new file to the owner of its directory; see [InheritOwner].
	DirOwner bool
}

// WriteBytes replaces the file's content by data.
func (o Output) WriteBytes(data []byte) error {
	return o.Write(func(f *os.File) error {
		_, err := f.Write(data)
		return err
	})
}

// Write calls fill with a temporary file that already has its final protection, and then renames that file. After an
// error before the rename, the old file is unchanged. The error wraps EBUSY if the file is a mount point.
func (o Output) Write(fill func(*os.File) error) error {
	if fi, err := os.Stat(o.Path); err == nil && !fi.Mode().IsRegular() {
		return ErrNotRegular
	}
	path, old, err := o.resolve()
	if err != nil {
		return err
	}
	if leadsToOpenFile(path) {
		return ErrOpenFile
	}
	// The rename would report a mount point too late, and would detach one in another mount namespace.
	if fi, err := os.Lstat(path); err == nil && fi.Mode().IsRegular() && IsMountRoot(path) {
		return &fs.PathError{Op: "replace", Path: path, Err: syscall.EBUSY}
	}
	mode := o.Mode
	if old != nil {
		mode = 0o600 // whoever opens the file before it is protected could read it later
	}
	dir, name := filepath.Split(path)
	f, err := os.OpenFile(dir+"."+name+"."+rand.Text()[:10], os.O_RDWR|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return err
	}
	defer os.Remove(f.Name()) // a no-op after the rename
	err = o.protect(f, path, old)
	if err == nil {
		err = fill(f)
	}
	if err == nil {
		err = f.Sync()
	}
	if err := cmp.Or(err, f.Close()); err != nil {
		return err
	}
	if err := osdep.Rename(f.Name(), path); err != nil {
		return err
	}
	return SyncCopyDir(dir + ".")
}

// Open opens the existing file that Write would replace, to change it in place.
func (o Output) Open(flag int) (*os.File, error) {
	path, old, err := o.resolve()
	if err != nil {
		return nil, err
	}
	f, err := os.OpenFile(path, flag, 0)
	if err != nil {
		return nil, err
	}
	if fi, err := f.Stat(); err != nil || !os.SameFile(fi, old) {
		return nil, errors.Join(fmt.Errorf("%s was replaced while it was opened", path), f.Close())
	}
	return f, nil
}

// resolve follows symbolic links, also to a file that does not exist yet. old is nil unless there is a file whose
// protection is to be kept.
func (o Output) resolve() (path string, old fs.FileInfo, err error) {
	path = o.Path
	for range maxLinks {
		path = pinDir(path)
		dir, _ := filepath.Split(path) // Dir would clean "link/.." away
		old, err = os.Lstat(path)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			return path, nil, nil
		case err != nil:
			return "", nil, err
		case !o.Shared && !old.Mode().IsRegular(): // a link may lead to an older backup
			return path, nil, nil
		case !o.Shared && (old.Mode()&^o.Mode&0o006 != 0 || o.mayBePlanted(dir+".", old)):
			return path, nil, nil
		case old.Mode().IsRegular():
			return path, old, nil
		case isForeign(old) && !ownsTarget(path, old):
			return "", nil, fmt.Errorf("%s is another user's symbolic link to a file that is not theirs, so it is not followed; "+
				"name the target itself, or take over the link with chown -h", path)
		case isProcDir(dir + "."):
			old, err = os.Stat(path)
			return path, old, err
		}
		if path, err = followLink(path); err != nil {
			return "", nil, err
		}
	}
	return "", nil, syscall.ELOOP
}

// pinDir resolves the links in the directory of path, so that a later change of one does not split a write over two
// directories. It leaves path unchanged if the result names something else: the text of /proc/PID/root is not its
// destination.
func pinDir(path string) string {
	dir, name := filepath.Split(path)
	resolved, err := filepath.EvalSymlinks(dir + ".")
	if err != nil {
		return path
	}
	pinned := filepath.Join(resolved, name)
	if !isSameEntry(dir+".", resolved) || !isSameEntry(path, pinned) {
		return path
	}
	return pinned
}

// isSameEntry reports whether a and b name the same file, or both name none.
func isSameEntry(a, b string) bool {
	x, errA := os.Lstat(a)
	y, errB := os.Lstat(b)
	return (errA != nil && errB != nil) || os.SameFile(x, y)
}

// followLink returns the path that a symbolic link names.
func followLink(link string) (string, error) {
	target, err := os.Readlink(link)
	if dir, _ := filepath.Split(link); !filepath.IsAbs(target) {
		target = dir + target
	}
	return target, err
}

// leadsToOpenFile reports whether path is a link in /proc, or a chain of links to one.
func leadsToOpenFile(path string) bool {
	for range maxLinks {
		next, err := followLink(path)
		if dir, _ := filepath.Split(path); err != nil || isProcDir(dir+".") {
			return err == nil
		}
		path = next
	}
	return false
}

// mayBePlanted reports whether another user could have created a file of dir, or renamed one, to get at the output.
func (o Output) mayBePlanted(dir string, file fs.FileInfo) bool {
	fi, err := os.Stat(dir)
	if err != nil {
		return true
	}
	user, _, _ := ownerIDs(file)
	if dirUser, _, _ := ownerIDs(fi); o.DirOwner && dirUser == user { // who gets a new file too
		return fi.Mode()&0o002 != 0
	}
	return fi.Mode()&0o022 != 0 || isForeign(fi)
}

// isForeign reports whether a file belongs to neither root nor this user.
func isForeign(fi fs.FileInfo) bool {
	user, _, _ := ownerIDs(fi)
	return user != 0 && user != os.Geteuid()
}

// ownsTarget reports whether the owner of a link also owns the file that it leads to.
func ownsTarget(path string, link fs.FileInfo) bool {
	target, err := os.Stat(path)
	if err != nil {
		return false
	}
	linkUser, _, _ := ownerIDs(link)
	targetUser, _, _ := ownerIDs(target)
	return linkUser == targetUser
}

// protect gives f the protection of the file old at path, or else that of a new file.
func (o Output) protect(f *os.File, path string, old fs.FileInfo) error {
	if private := (o.Umask && old == nil) || o.Mode&0o077 == 0; osdep.Windows && private { // modes mean nothing there
		return osdep.Chmod(f.Name(), o.Mode)
	}
	if old == nil {
		return o.protectNew(f)
	}
	mine, err := f.Stat()
	if err != nil {
		return err
	}
	switch err := copyOwner(old, f); {
	case err != nil && o.Shared:
		return fmt.Errorf("%s would have another owner: %w", path, err)
	case err != nil:
		return o.protectNew(f)
	}
	// Without CAP_FOWNER only the owner can set the rest, so the file gets its user last.
	me, _, _ := ownerIDs(mine)
	if user, _, _ := ownerIDs(old); user != me {
		if err := f.Chown(me, -1); err != nil {
			return err
		}
	}
	return cmp.Or(o.copyAccess(f, path, old), copyOwner(old, f))
}

// copyAccess gives f the label, the ACL and the mode of the file old at path.
func (o Output) copyAccess(f *os.File, path string, old fs.FileInfo) error {
	if err := copyLabel(path, f); err != nil {
		return fmt.Errorf("%s would lose its SELinux label: %w", path, err)
	}
	if err := copyACL(path, f); err != nil {
		return fmt.Errorf("%s would lose its ACL: %v", path, err) // not wrapped, or a caller might write in place instead
	}
	if o.ForceMode {
		return f.Chmod(o.Mode)
	}
	return ignoreUnsupported(f.Chmod(old.Mode().Perm()))
}

func (o Output) protectNew(f *os.File) error {
	if o.DirOwner {
		if err := InheritOwner(f); err != nil {
			return err
		}
	}
	if o.Umask && !o.ForceMode {
		return nil
	}
	return ignoreUnsupported(f.Chmod(o.Mode)) // a share may have fixed modes
}

// copyOwner gives f the owner and the group of another file.
func copyOwner(from fs.FileInfo, f *os.File) error {
	fi, err := f.Stat()
	if err != nil {
		return err
	}
	user, group, _ := ownerIDs(from)
	if u, g, _ := ownerIDs(fi); u == user && g == group {
		return nil
	}
	return f.Chown(user, group)
}

package disk

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/quorate/quorate/internal/testenv"
)

func TestFreeOf(t *testing.T) {
	for name, tt := range map[string]struct {
		st   unix.Statfs_t
		want Free
	}{
		"ext4":      {unix.Statfs_t{Bsize: 4096, Frsize: 4096, Blocks: 9, Bavail: 2, Files: 7, Ffree: 0}, Free{Bytes: 8192, Size: 36864, Inodes: 7}},
		"CephFS":    {unix.Statfs_t{Bsize: 4096, Blocks: 9, Bavail: 2, Files: 7, Ffree: math.MaxUint64}, Free{Bytes: 8192, Size: 36864, Files: Unlimited}},
		"virtiofs":  {unix.Statfs_t{Bsize: 1 << 20, Frsize: 4096, Blocks: 9, Bavail: 2}, Free{Bytes: 8192, Size: 36864, Files: Unlimited}},
		"ramfs":     {unix.Statfs_t{Bsize: 4096, Frsize: 4096}, Free{Bytes: maxBytes, Files: Unlimited}},
		"unlimited": {unix.Statfs_t{Frsize: 4096, Blocks: math.MaxUint64, Bavail: math.MaxUint64}, Free{Bytes: maxBytes, Size: maxBytes, Files: Unlimited}},
	} {
		if got := freeOf(&tt.st); got != tt.want {
			t.Errorf("%s: %+v, want %+v", name, got, tt.want)
		}
	}
}

// procfs cannot sync a directory, like some shares.
func TestOnlyCopiesTolerateNoDirSync(t *testing.T) {
	if err := SyncDir("/proc"); !errors.Is(err, unix.EINVAL) {
		t.Errorf("SyncDir: %v", err)
	}
	if err := SyncCopyDir("/proc"); err != nil {
		t.Errorf("SyncCopyDir: %v", err)
	}
	if err := SyncCopyDir(filepath.Join(t.TempDir(), "missing")); err == nil {
		t.Error("SyncCopyDir hides another error")
	}
}

func check(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func wantFile(t *testing.T, path, text string, mode fs.FileMode) {
	t.Helper()
	got, readErr := os.ReadFile(path)
	fi, err := os.Lstat(path)
	check(t, readErr, err)
	if string(got) != text || fi.Mode() != mode {
		t.Errorf("%s has %q and mode %v, want %q and %v", path, got, fi.Mode(), text, mode)
	}
}

func TestOutputModes(t *testing.T) {
	defer unix.Umask(unix.Umask(0o077))
	for name, tt := range map[string]struct {
		out       Output
		old, want fs.FileMode
	}{
		"new":                  {Output{Mode: 0o644}, 0, 0o644},
		"new secret":           {Output{Mode: 0o644, Umask: true}, 0, 0o600},
		"new secret with mode": {Output{Mode: 0o640, Umask: true, ForceMode: true}, 0, 0o640},
		"narrow":               {Output{Mode: 0o644, Shared: true}, 0o400, 0o400},
		"wide":                 {Output{Mode: 0o644, Shared: true}, 0o666, 0o666},
		"forced":               {Output{Mode: 0o600, Shared: true, ForceMode: true}, 0o644, 0o600},
		"key for a group":      {Output{Mode: 0o600}, 0o640, 0o640},
		"key for everybody":    {Output{Mode: 0o600}, 0o644, 0o600},
	} {
		tt.out.Path = filepath.Join(t.TempDir(), name)
		if tt.old != 0 {
			check(t, os.WriteFile(tt.out.Path, nil, 0o600), os.Chmod(tt.out.Path, tt.old))
		}
		check(t, tt.out.WriteBytes([]byte("new")))
		wantFile(t, tt.out.Path, "new", tt.want)
	}
}

func TestOutputFollowsLinks(t *testing.T) {
	t.Chdir(t.TempDir())
	out := Output{Path: "current/conf", Mode: 0o600, Shared: true}
	for _, release := range []string{"r/1", "r/2"} {
		os.Remove("current")
		check(t, os.MkdirAll(release, 0o700), os.Symlink(release, "current"), os.Symlink("../"+release[2:]+".conf", release+"/conf"))
		check(t, out.WriteBytes([]byte(release)))
	}
	wantFile(t, "r/1.conf", "r/1", 0o600)
	wantFile(t, "r/2.conf", "r/2", 0o600)
	check(t, os.Symlink("r/1.conf", "latest"), Output{Path: "latest", Mode: 0o600}.WriteBytes([]byte("backup")))
	wantFile(t, "r/1.conf", "r/1", 0o600)
	check(t, unix.Mkfifo("pipe", 0o600))
	if err := (Output{Path: "pipe"}).WriteBytes(nil); !errors.Is(err, ErrNotRegular) {
		t.Errorf("a pipe: %v", err)
	}
}

func TestOutputOfAnotherUser(t *testing.T) {
	t.Chdir(t.TempDir())
	check(t, os.Chmod(".", 0o755))
	check(t, os.WriteFile("own", []byte("old"), 0o600), os.WriteFile("theirs", nil, 0o600), os.Symlink("own", "link"))
	if err := errors.Join(os.Chown("theirs", 2001, 2002), os.Lchown("link", 2001, 2002)); err != nil {
		t.Skip(err)
	}
	ownerAfterWrite := func(path string) [2]int {
		check(t, Output{Path: path, Mode: 0o600}.WriteBytes([]byte("key")))
		fi, err := os.Lstat(path)
		check(t, err)
		user, group, _ := ownerIDs(fi)
		return [2]int{user, group}
	}
	if got := ownerAfterWrite("theirs"); got != [2]int{2001, 2002} {
		t.Errorf("a replaced file belongs to %v", got)
	}
	check(t, os.WriteFile("public", nil, 0o600), os.Chmod("public", 0o644), os.Chown("public", 2001, 2002))
	if got := ownerAfterWrite("public"); got[0] != os.Geteuid() {
		t.Errorf("a key that replaces a public file belongs to %v", got)
	}
	shared := Output{Path: "link", Mode: 0o644, ForceMode: true, Shared: true}
	_, openErr := shared.Open(os.O_WRONLY)
	if err := shared.WriteBytes([]byte("new")); err == nil || openErr == nil {
		t.Errorf("another user's link to our file was followed: %v, %v", err, openErr)
	}
	check(t, os.Symlink("theirs", "their link"), os.Lchown("their link", 2001, 2002))
	check(t, Output{Path: "their link", Shared: true}.WriteBytes([]byte("new")))
	wantFile(t, "theirs", "new", 0o600)
	ownerAfterWrite("link")
	wantFile(t, "own", "old", 0o600)
	for _, mode := range []fs.FileMode{0o777 | fs.ModeSticky, 0o770} {
		check(t, os.Chmod(".", mode), os.Chown("theirs", 2001, 2002))
		if got := ownerAfterWrite("theirs"); got[0] != os.Geteuid() {
			t.Errorf("in a directory of mode %v, the key belongs to %v", mode, got)
		}
	}
	check(t, os.Chmod(".", 0o755), os.Chown(".", 2001, 2002), os.Chown("theirs", 2001, 2002))
	if got := ownerAfterWrite("theirs"); got[0] != os.Geteuid() {
		t.Errorf("in the other user's directory, the key belongs to %v", got)
	}
	check(t, Output{Path: "theirs", Mode: 0o600, DirOwner: true}.WriteBytes(nil))
	fi, err := os.Stat("theirs")
	check(t, err)
	if user, _, _ := ownerIDs(fi); user != 2001 {
		t.Errorf("a key for the directory's owner belongs to %d", user)
	}
}

// Whoever can write a directory can give any file in it the output's name.
func TestOutputInWritableDirectory(t *testing.T) {
	t.Chdir(t.TempDir())
	check(t, os.Chmod(".", 0o770), os.WriteFile("key", nil, 0o600), os.Chmod("key", 0o640))
	check(t, Output{Path: "key", Mode: 0o600}.WriteBytes([]byte("new")))
	wantFile(t, "key", "new", 0o600)
}

// aclFor returns an ACL that lets the owner write, one user read, and the group do nothing.
func aclFor(user uint32) []byte {
	const none = math.MaxUint32
	acl := binary.LittleEndian.AppendUint32(nil, 2)
	for _, e := range [][3]uint32{{0x01, 6, none}, {0x02, 4, user}, {0x04, 0, none}, {0x10, 4, none}, {0x20, 0, none}} {
		acl = binary.LittleEndian.AppendUint32(acl, e[0]|e[1]<<16)
		acl = binary.LittleEndian.AppendUint32(acl, e[2])
	}
	return acl
}

const accessACL = "system.posix_acl_access"

func TestOutputKeepsAttributes(t *testing.T) {
	t.Chdir(t.TempDir())
	check(t, os.WriteFile("with", nil, 0o600), os.WriteFile("without", nil, 0o600), os.Chmod("without", 0o640))
	if err := errors.Join(unix.Setxattr("with", accessACL, aclFor(2001), 0), unix.Setxattr(".", "system.posix_acl_default", aclFor(2002), 0)); err != nil {
		t.Skip(err)
	}
	unix.Setxattr("with", "security.selinux", []byte("system_u:object_r:etc_t:s0\x00"), 0) // only root may
	for _, path := range []string{"with", "without"} {
		for _, name := range []string{accessACL, "security.selinux"} {
			before, err := readAttribute(path, name)
			check(t, err, Output{Path: path, Mode: 0o644, Shared: true}.WriteBytes([]byte("new")))
			if after, _ := readAttribute(path, name); !bytes.Equal(before, after) {
				t.Errorf("%s: %s was %q, and is %q", path, name, before, after)
			}
		}
		wantFile(t, path, "new", 0o640)
	}
}

// A user namespace cannot write an ACL that names a user from outside.
func TestOutputKeepsFileIfACLCannotBeCopied(t *testing.T) {
	const variable = "QUORATE_TEST_FILE"
	if os.Getenv(variable) == "" {
		path := filepath.Join(t.TempDir(), "conf")
		check(t, os.WriteFile(path, []byte("old"), 0o600))
		if err := unix.Setxattr(path, accessACL, aclFor(2001), 0); err != nil {
			t.Skip(err)
		}
		t.Setenv(variable, path)
	}
	if !testenv.InOwnMounts(t) {
		return
	}
	path := os.Getenv(variable)
	if err := (Output{Path: path, Shared: true}).WriteBytes([]byte("new")); err == nil || errors.Is(err, fs.ErrPermission) {
		t.Errorf("the error is %v", err)
	}
	wantFile(t, path, "old", 0o640)
}

func TestIsMountRoot(t *testing.T) {
	var st unix.Statx_t
	if err := unix.Statx(unix.AT_FDCWD, "/proc", 0, 0, &st); err != nil || st.Attributes_mask&unix.STATX_ATTR_MOUNT_ROOT == 0 {
		t.Skip("the kernel is too old")
	}
	if !IsMountRoot("/proc") || IsMountRoot(t.TempDir()) {
		t.Error("want true for /proc alone")
	}
}

// A hardened service may have CAP_CHOWN alone. Capabilities belong to a thread, which ends with its locked goroutine.
func TestOutputWithoutCapFowner(t *testing.T) {
	path := filepath.Join(t.TempDir(), "conf")
	check(t, os.WriteFile(path, nil, 0o600), os.Chmod(path, 0o644))
	if err := os.Chown(path, 2001, 2002); err != nil {
		t.Skip(err)
	}
	written := make(chan error)
	go func() {
		runtime.LockOSThread()
		caps := [2]unix.CapUserData{{Effective: 1 << unix.CAP_CHOWN, Permitted: 1 << unix.CAP_CHOWN}}
		err := unix.Capset(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &caps[0])
		written <- errors.Join(err, Output{Path: path, Shared: true}.WriteBytes([]byte("new")))
	}()
	check(t, <-written)
	wantFile(t, path, "new", 0o644)
}

//go:build unix

package backup

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/quorate/quorate/internal/disk"
)

// A temporary directory and /dev have different device numbers, as two subvolumes have.
func TestSubvolumesShareTheirDisk(t *testing.T) {
	dir, err := filepath.EvalSymlinks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	const root, other = "1 0 0:30 /@ / rw - %s rw\n", "2 1 %s /@backups %s rw shared:2 - %s rw\n"
	for _, c := range []struct {
		mounts string
		same   bool
	}{
		{fmt.Sprintf(root, "btrfs /dev/absent"), true},
		{fmt.Sprintf(root+other, "btrfs /dev/absent", "0:30", dir, "btrfs /dev/absent"), true},
		{fmt.Sprintf(root+other, "btrfs /dev/absent", "0:31", dir, "btrfs /dev/absent2"), false},
		{fmt.Sprintf(root+other, "zfs tank/root", "0:31", dir, "zfs tank/backups"), true},
		{fmt.Sprintf(root+other, "zfs tank/root", "0:31", dir, "zfs usb/backups"), false},
	} {
		file := filepath.Join(dir, "mountinfo")
		if err := os.WriteFile(file, []byte(c.mounts), 0o600); err != nil {
			t.Fatal(err)
		}
		mounts := disk.ReadMounts(file)
		if data, backups := diskAmong(mounts, "/dev"), diskAmong(mounts, dir); (data == backups) != c.same {
			t.Errorf("%s: the disks are %q and %q", c.mounts, data, backups)
		}
	}
}

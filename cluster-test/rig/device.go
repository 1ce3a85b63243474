package rig

import (
	"fmt"
	"os"
	"os/exec"

	"golang.org/x/sys/unix"
)

// A Device is a directory with ext4 on a block device of its own, whose counters include the file system's journal. It
// is mounted below a site's directory, and ends with the site. It takes root.
type Device string

// Counters are what a block device has been asked to do.
type Counters struct{ Reads, WrittenBytes float64 }

// Make makes the directory, and mounts an empty device there.
func (d Device) Make() error {
	return d.shell(`mkdir -p "$0"; mkfs.ext4 -q -E lazy_itable_init=0,lazy_journal_init=0 "$0.img" 4G
		mount -o loop "$0.img" "$0"; chmod 0700 "$0"`)
}

// Remount empties the device's page cache, as a boot does.
func (d Device) Remount() error { return d.shell(`umount "$0"; mount -o loop "$0.img" "$0"`) }

// Counters syncs the file system, and reads the device's counters.
func (d Device) Counters() (Counters, error) {
	if err := d.shell(`sync -f "$0"`); err != nil {
		return Counters{}, err
	}
	var s unix.Stat_t
	if err := unix.Stat(string(d), &s); err != nil {
		return Counters{}, err
	}
	text, err := os.ReadFile(fmt.Sprintf("/sys/dev/block/%d:%d/stat", unix.Major(s.Dev), unix.Minor(s.Dev)))
	if err != nil {
		return Counters{}, err
	}
	var reads, sectors, other float64
	_, err = fmt.Sscan(string(text), &reads, &other, &other, &other, &other, &other, &sectors)
	return Counters{Reads: reads, WrittenBytes: 512 * sectors}, err
}

func (d Device) shell(script string) error {
	if out, err := exec.Command("sh", "-ec", script, string(d)).CombinedOutput(); err != nil {
		return fmt.Errorf("the device at %s, which takes root and mkfs.ext4: %w: %s", d, err, out)
	}
	return nil
}

package rig

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// A Volume is a file system in memory that can be made full. It is mounted below a site's directory,
// and ends with the site.
type Volume string

const roomy = "size=4g"

// Mount makes the directory, and an empty volume there.
func (v Volume) Mount() error {
	if err := errors.Join(os.MkdirAll(string(v), 0o700), unix.Mount("volume", string(v), "tmpfs", 0, roomy+",mode=0700")); err != nil {
		return fmt.Errorf("mount a volume at %s: %w", v, err)
	}
	return nil
}

// Fill shrinks the volume until only so many bytes are free.
func (v Volume) Fill(left int64) (err error) {
	for range 10 { // the kernel refuses if more was written meanwhile
		var s unix.Statfs_t
		if err = unix.Statfs(string(v), &s); err == nil {
			err = v.resize(fmt.Sprint("size=", max(1, int64(s.Blocks-s.Bfree)*int64(s.Bsize)+left)))
		}
		if err == nil {
			break
		}
	}
	return err
}

// Free gives the volume its room back.
func (v Volume) Free() error { return v.resize(roomy) }

func (v Volume) resize(size string) error {
	if err := unix.Mount("volume", string(v), "tmpfs", unix.MS_REMOUNT, size); err != nil {
		return fmt.Errorf("resize the volume at %s: %w", v, err)
	}
	return nil
}

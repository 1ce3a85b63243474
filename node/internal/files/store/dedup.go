package store

import (
	"context"
	"errors"
	"io/fs"
	"os"
)

// Equal files are hard links to one file, within a version and between the versions of a name.

// link makes e a hard link to the file at from. It replaces what was written for e so far. It returns
// false if the file is gone by now, has too many links, or is on a disk without hard links.
func (b *builder) link(from string, e *entry) bool {
	err := os.Link(from, b.path(e))
	if errors.Is(err, fs.ErrExist) {
		tmp := b.dir + ".link"
		defer os.Remove(tmp)
		if err = os.Link(from, tmp); err == nil {
			err = os.Rename(tmp, b.path(e))
		}
	}
	return err == nil
}

// dedup makes e a hard link to an equal file, if this version or a complete one has such a file.
func (b *builder) dedup(e *entry) bool {
	if from, ok := b.originals[e.identity()]; ok {
		return b.link(from, e)
	}
	k, ok := b.findLinkable(e)
	return ok && b.link(k.path(), e)
}

// dedupOrCopy makes e from the file at from, which has the same content.
func (b *builder) dedupOrCopy(ctx context.Context, e *entry, from string) error {
	if b.dedup(e) {
		return nil
	}
	if err := b.reserved.addFile(e); err != nil {
		return err
	}
	f, err := os.Open(from)
	if err != nil {
		return err
	}
	defer f.Close()
	buf, putBuf := getBuffer()
	defer putBuf()
	b.originals[e.identity()] = b.path(e)
	return b.copyFile(ctx, e, f, buf)
}

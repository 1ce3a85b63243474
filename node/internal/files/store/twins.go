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
		aside := b.dir + ".link"
		defer os.Remove(aside)
		if err = os.Link(from, aside); err == nil {
			err = os.Rename(aside, b.path(e))
		}
	}
	return err == nil
}

// share makes e a hard link to an equal file, if this version or a whole one has such a file.
func (b *builder) share(e *entry) bool {
	if from, ok := b.firsts[e.identity()]; ok {
		return b.link(from, e)
	}
	k, ok := b.linkable(e)
	return ok && b.link(k.path(), e)
}

// shareOrCopy makes e from the file at from, which has the same content.
func (b *builder) shareOrCopy(ctx context.Context, e *entry, from string) error {
	if b.share(e) {
		return nil
	}
	if err := b.room.addFile(e); err != nil {
		return err
	}
	f, err := os.Open(from)
	if err != nil {
		return err
	}
	defer f.Close()
	buf, giveBack := buffer()
	defer giveBack()
	b.firsts[e.identity()] = b.path(e)
	return b.copyFile(ctx, e, f, buf)
}

package embed

import "os"

// Name is the member's name.
func (m *Member) Name() string { return m.cfg.Name }

// Purge removes old files once.
func (m *Member) Purge() error { return m.purgeOnce() }

// TakeNextSegment takes the prepared segment away, so that etcd prepares another. The file stays open.
func (m *Member) TakeNextSegment() *os.File {
	f := <-m.private.Segments.Files
	os.Remove(f.Name())
	return f.File
}

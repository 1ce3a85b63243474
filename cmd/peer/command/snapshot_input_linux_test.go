package command

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"io"
	"os"
	"testing"
)

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

// A process can be killed at any moment, so the temporary file must have no name while it is written.
func TestSpoolLeavesNothing(t *testing.T) {
	dir, head := t.TempDir(), make([]byte, 4096)
	binary.NativeEndian.PutUint32(head[boltMagicOffset:], boltMagic)
	inspect := readerFunc(func([]byte) (int, error) {
		if entries, err := os.ReadDir(dir); len(entries) > 0 || err != nil {
			t.Errorf("the directory has %v: %v", entries, err)
		}
		return 0, io.EOF
	})
	in := snapshotInput{arg: "-"}
	defer func() { in.close() }()
	if err := in.spool(&decoder{Reader: bufio.NewReader(io.MultiReader(bytes.NewReader(head), inspect))}, []string{dir}); err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(in.path); !bytes.Equal(got, head) {
		t.Errorf("read %d bytes: %v", len(got), err)
	}
}

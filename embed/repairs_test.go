package embed_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"github.com/quorate/quorate/embed"
)

// Each power cut may leave a copy of the log's last segment behind, by the name of
// that segment. They do not pile up.
func TestCopiesOfTornLogs(t *testing.T) {
	c := fast(t)
	stop(t, startReady(t, c))
	log := filepath.Join(c.Dir, "member", "wal")
	segments := func(pattern string) []string {
		t.Helper()
		names, err := filepath.Glob(filepath.Join(log, pattern))
		if err != nil {
			t.Fatal(err)
		}
		return names
	}
	was := segments("*.wal")
	var copies []string
	for _, name := range []string{"0000000000000000-0000000000000000", "0000000000000001-0000000000000400", "000000000000000a-0000000000004000"} {
		copies = append(copies, filepath.Join(log, name+".wal.broken"))
		if err := os.WriteFile(copies[len(copies)-1], []byte("torn"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	stop(t, startReady(t, c))
	if got := segments("*.broken"); !slices.Equal(got, copies[2:]) {
		t.Errorf("copies left: %v", got)
	}
	if got := segments("*.wal"); !slices.Equal(got, was) {
		t.Errorf("the log is %v, was %v", got, was)
	}
}

// A torn write is cut off before etcd opens the log. So a repair that fails names its cause, and can be repeated.
func TestTornWriteIsCutFirst(t *testing.T) {
	c, segment, whole := stoppedMember(t)
	torn := slices.Concat(whole, binary.LittleEndian.AppendUint64(nil, 1024), []byte("less than 1,024 bytes"))
	if err := errors.Join(os.WriteFile(segment, torn, 0o600), os.Mkdir(segment+".broken", 0o700)); err != nil {
		t.Fatal(err)
	}
	if _, err := embed.Start(t.Context(), c); !errors.Is(err, syscall.EISDIR) || errors.Is(err, embed.ErrDamaged) {
		t.Fatalf("a start that cannot copy the segment: %v", err)
	}
	if err := os.Remove(segment + ".broken"); err != nil {
		t.Fatal(err)
	}
	stop(t, startReady(t, c))
	if !bytes.HasPrefix(readSegment(t, segment), whole) {
		t.Error("the repair has changed whole records")
	}
	if !bytes.Equal(readSegment(t, segment+".broken"), torn) {
		t.Error("the copy differs from the torn segment")
	}
}

// An unreadable record that is no torn write is damage, even if the database does not have its entry yet.
func TestUnreadableRecordIsDamage(t *testing.T) {
	c, segment, whole := stoppedMember(t)
	for name, record := range map[string]string{
		"cannot be decoded":    "\x08\x02\x00\x00\x00\x00\x00\x00",
		"has a wrong checksum": "\x08\x02\x10\x01\x1a\x02ab",
	} {
		log := slices.Concat(whole, binary.LittleEndian.AppendUint64(nil, uint64(len(record))), []byte(record))
		if err := os.WriteFile(segment, log, 0o600); err != nil {
			t.Fatal(err)
		}
		_, looked := embed.Look(c)
		_, examined := embed.Examine(c)
		_, started := embed.Start(t.Context(), c)
		for call, err := range map[string]error{"Look": looked, "Examine": examined, "Start": started} {
			if !errors.Is(err, embed.ErrDamaged) {
				t.Errorf("%s, with a record that %s: %v", call, name, err)
			}
		}
	}
}

// stoppedMember starts and stops a member. It returns the path of the log's only segment, and the records in it.
func stoppedMember(t *testing.T) (c embed.Config, segment string, records []byte) {
	t.Helper()
	c = fast(t)
	stop(t, startReady(t, c))
	segment = filepath.Join(c.Dir, "member", "wal", "0000000000000000-0000000000000000.wal")
	log := readSegment(t, segment)
	used := len(bytes.TrimRight(log, "\x00"))
	return c, segment, log[:(used+7)/8*8] // records are padded to eight bytes
}

func readSegment(t *testing.T, path string) []byte {
	t.Helper()
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

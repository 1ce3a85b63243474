package embed_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/embed/memberdir"
)

// The repair of a torn write keeps all intact records. It leaves no backup, and removes those of earlier versions.
func TestTornWriteIsTruncatedFirst(t *testing.T) {
	c, segment, intact := stoppedMember(t)
	torn := slices.Concat(intact, binary.LittleEndian.AppendUint64(nil, 1024), []byte("less than 1,024 bytes"))
	if err := errors.Join(os.WriteFile(segment, torn, 0o600), os.WriteFile(segment+".broken", torn, 0o600)); err != nil {
		t.Fatal(err)
	}
	if err := embed.TakeRetained(t.Context(), filepath.Join(t.TempDir(), "next"), memberdir.Retained{Dir: c.Dir}); err != nil {
		t.Errorf("import the torn WAL: %v", err)
	}
	stop(t, startReady(t, c))
	if !bytes.HasPrefix(readSegment(t, segment), intact) {
		t.Error("the repair changed intact records")
	}
	if _, err := os.Stat(segment + ".broken"); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a backup of the segment is left: %v", err)
	}
}

// An unreadable record other than a torn write is corruption, even if the database does not have its entry yet.
func TestUnreadableRecordIsCorrupt(t *testing.T) {
	c, segment, intact := stoppedMember(t)
	for name, record := range map[string]string{
		"cannot be decoded":    "\x08\x02\x00\x00\x00\x00\x00\x00",
		"has a wrong checksum": "\x08\x02\x10\x01\x1a\x02ab",
	} {
		log := slices.Concat(intact, binary.LittleEndian.AppendUint64(nil, uint64(len(record))), []byte(record))
		if err := os.WriteFile(segment, log, 0o600); err != nil {
			t.Fatal(err)
		}
		_, looked := embed.Inspect(c)
		_, examined := embed.Examine(c)
		_, started := embed.Start(t.Context(), c)
		for call, err := range map[string]error{"Inspect": looked, "Examine": examined, "Start": started} {
			if !errors.Is(err, embed.ErrDamaged) {
				t.Errorf("%s, with a record that %s: %v", call, name, err)
			}
		}
	}
}

// etcd parses the revisions on a goroutine of its own, whose panic would end the process at each start.
func TestMalformedRevisionIsCorrupt(t *testing.T) {
	c := fastConfig(t)
	m := startReady(t, c)
	put, err := m.Client().Put(t.Context(), "k", "v")
	if err != nil {
		t.Fatal(err)
	}
	stop(t, m)
	path := filepath.Join(c.Dir, "member", "snap", "db")
	main := binary.BigEndian.AppendUint64(nil, uint64(put.Header.Revision))
	db := bytes.ReplaceAll(readSegment(t, path), slices.Concat(main, []byte("_")), slices.Concat(main, []byte("]")))
	if err := os.WriteFile(path, db, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := embed.Start(t.Context(), c); !errors.Is(err, embed.ErrDamaged) {
		t.Errorf("got %v", err)
	}
}

// stoppedMember starts and stops a member. It returns the path of the only WAL segment, and the records in it.
func stoppedMember(t *testing.T) (c embed.Config, segment string, records []byte) {
	t.Helper()
	c = fastConfig(t)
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

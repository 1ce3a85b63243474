//go:build linux && amd64

package site

import (
	"bytes"
	"encoding/binary"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
)

// corruptWALTail is a power cut that leaves garbage in a single machine's last, unacknowledged record. The machine must
// recover without an operator. It must keep all that it was seen to have, and its fencing tokens must keep growing.
func corruptWALTail(in *incident) {
	b := in.victim
	if len(in.boxes()) > 1 || !b.answers() {
		return
	}
	began := history.Now()
	in.begin(judge.Corruption, everybody, "")
	state, err := bootstrap.LoadState(b.cfg.DataDir)
	if err == nil && len(state.Peers) == 0 {
		in.rec.Note(history.Op{Kind: judge.HealingExpected, Name: b.Name, Call: began})
	}
	defer b.hold()()
	b.PowerCut()
	in.say("%s has garbage in its last record: %v", b.Name, b.appendCorruptRecord(8*(1+in.rand.IntN(400))))
	b.Disk.Recount()
	in.hurt = b
	b.damaged = true
	b.damagedDirs = b.memberDirs()
	// The recovery replaces the data, which ends all leases and watches.
	in.rec.Note(history.Op{Kind: judge.Loss, Item: in.Kind, N: b.revision})
	time.Sleep(in.upTo(3 * time.Second))
}

// appendCorruptRecord adds a record whose bytes are all ones, as erased flash reads.
func (b *box) appendCorruptRecord(size int) error {
	segments, _ := filepath.Glob(b.logDir() + "/*.wal")
	if len(segments) == 0 {
		return os.ErrNotExist
	}
	f, err := os.OpenFile(segments[len(segments)-1], os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	record := binary.LittleEndian.AppendUint64(nil, uint64(size))
	record = append(record, bytes.Repeat([]byte{0xff}, size)...)
	_, err = f.WriteAt(record, endOfRecords(f))
	return err
}

// endOfRecords follows the length fields of a WAL segment. Records are padded to eight bytes.
func endOfRecords(segment io.ReaderAt) (end int64) {
	for {
		var header [8]byte
		_, err := segment.ReadAt(header[:], end)
		length := int64(binary.LittleEndian.Uint32(header[:]))
		if err != nil || length == 0 {
			return end
		}
		end += 8 + (length+7)/8*8
	}
}

package memberdir

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"

	bolt "go.etcd.io/bbolt"
)

const (
	copyStep = 1 << 20   // bytes copied in one transaction
	outStep  = 128 << 10 // bytes per flush; small, because writes to the log wait for each flush
)

// Tx is a read transaction on the database. The snapshots of etcd's backend implement it, because they
// embed a bolt transaction.
type Tx interface {
	Size() int64
	WriteTo(io.Writer) (int64, error)
	ForEach(func(name []byte, b *bolt.Bucket) error) error
}

// CopyDB writes what tx sees into the empty file path, without free pages. It does what
// bolt.Compact does, but reads from the given transaction, and can stop half-way and check
// the free space.
func CopyDB(tx Tx, path string, room func(written int64) error, p *throttle) (was Content, err error) {
	if err := room(0); err != nil {
		return was, err
	}
	db, err := bolt.Open(path, 0o600, &bolt.Options{
		NoFreelistSync: true, FreelistType: bolt.FreelistMapType,
		NoSync: true, NoGrowSync: true, // the whole file is synced later, by sealSnapshot
	})
	if err != nil {
		return was, err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	f, err := os.Open(path)
	if err != nil {
		return was, err
	}
	defer f.Close()
	db.AllocSize = copyStep
	c := copier{db: db, file: f, room: room, throttle: p}
	defer c.rollback()
	if was, err = readContent(tx, c.put); err != nil {
		return was, err
	}
	return was, c.commit()
}

// copier writes key-value pairs in transactions of about copyStep bytes.
type copier struct {
	db       *bolt.DB
	file     *os.File // the file of db
	out      int64    // bytes written to the disk
	room     func(written int64) error
	throttle *throttle
	tx       *bolt.Tx // the step under way, or nil
	step     int64    // its bytes
	all      int64
	bucket   []byte
	into     *bolt.Bucket
}

func (c *copier) put(bucket, k, v []byte) (err error) {
	if c.tx == nil {
		if c.tx, err = c.db.Begin(true); err != nil {
			return err
		}
		c.into = nil
	}
	if c.into == nil || string(bucket) != string(c.bucket) {
		if c.into, err = c.tx.CreateBucketIfNotExists(bucket); err != nil {
			return err
		}
		c.into.FillPercent = 1 // pairs come in order, and none is added later
		c.bucket = bucket
	}
	if k == nil {
		return nil
	}
	if err := c.into.Put(k, v); err != nil {
		return err
	}
	n := int64(len(k) + len(v))
	c.step, c.all = c.step+n, c.all+n
	if c.step >= copyStep {
		if err := c.commit(); err != nil {
			return err
		}
		if err := c.writeOut(); err != nil {
			return err
		}
		if err := c.room(c.all); err != nil {
			return err
		}
	}
	return c.throttle.rest()
}

// writeOut flushes the new part of the file to the disk, piece by piece.
func (c *copier) writeOut() error {
	fi, err := c.file.Stat()
	if err != nil {
		return err
	}
	for ; c.out < fi.Size(); c.out = min(c.out+outStep, fi.Size()) {
		if err := c.throttle.rest(); err != nil {
			return err
		}
		if err := writeOut(c.file, c.out, outStep); err != nil {
			return err
		}
	}
	return nil
}

func (c *copier) commit() error {
	if c.tx == nil {
		return nil
	}
	tx := c.tx
	c.tx, c.step = nil, 0
	return tx.Commit()
}

func (c *copier) rollback() {
	if c.tx != nil {
		c.tx.Rollback()
	}
}

// sealSnapshot truncates the file of a closed database after its last page, and appends a
// checksum. That is the format of etcd's snapshots.
func sealSnapshot(path string, p *throttle) error {
	var size int64
	if err := viewDB(path, func(tx *bolt.Tx) error { size = tx.Size(); return nil }); err != nil {
		return err
	}
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := f.Truncate(size); err != nil {
		return err
	}
	sum := sha256.New()
	if _, err := io.Copy(sum, throttledReader{f, p}); err != nil {
		return err
	}
	if _, err := f.Write(sum.Sum(nil)); err != nil {
		return err
	}
	if err := f.Sync(); err != nil {
		return err
	}
	return forgetCached(f, 0)
}

// FinishSnapshot makes a snapshot of the file that CopyDB has written. It syncs the file, reads it back
// from the disk, and compares that with what was copied. ctx must be the context with which p was
// created.
func FinishSnapshot(ctx context.Context, path string, was Content, p *throttle) (facts SnapshotFacts, err error) {
	if err := sealSnapshot(path, p); err != nil {
		return facts, fmt.Errorf("write snapshot: %w", err)
	}
	facts, err = checkSnapshot(path, p)
	switch {
	case err != nil && ctx.Err() != nil:
		err = fmt.Errorf("check snapshot: %w", context.Cause(ctx))
	case err == nil && facts.content != was:
		err = badSnapshot(path, "what was read back from the disk is not what was written", nil)
	}
	return facts, err
}

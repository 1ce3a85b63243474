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
	copyBatchBytes = 1 << 20   // bytes copied in one transaction
	flushBytes     = 128 << 10 // bytes per flush; small, because writes to the WAL wait for each flush
)

// Tx is a read transaction on the database. The snapshots of etcd's backend implement it, because they
// embed a bolt transaction.
type Tx interface {
	Size() int64
	Cursor() *bolt.Cursor
	WriteTo(io.Writer) (int64, error)
	ForEach(func(name []byte, b *bolt.Bucket) error) error
}

// CopyDB writes what tx sees into the empty file path, without free pages. It does what bolt.Compact does, but reads
// from the given transaction, and can stop half-way and check the free space.
func CopyDB(tx Tx, path string, checkSpace func(written int64) error, t *throttle) (content Content, err error) {
	if err := checkSpace(0); err != nil {
		return content, err
	}
	db, err := bolt.Open(path, 0o600, &bolt.Options{
		NoFreelistSync: true, FreelistType: bolt.FreelistMapType,
		NoSync: true, NoGrowSync: true, // the whole file is synced later, by sealSnapshot
	})
	if err != nil {
		return content, err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	f, err := os.Open(path)
	if err != nil {
		return content, err
	}
	defer f.Close()
	db.AllocSize = copyBatchBytes
	c := copier{db: db, file: f, checkSpace: checkSpace, throttle: t}
	defer c.rollback()
	if content, err = readContent(tx, c.put); err != nil {
		return content, err
	}
	return content, c.commit()
}

// copier writes key-value pairs in transactions of about copyBatchBytes bytes.
type copier struct {
	db         *bolt.DB
	file       *os.File // the file of db
	flushed    int64    // bytes written to the disk
	checkSpace func(written int64) error
	throttle   *throttle
	tx         *bolt.Tx // the current batch, or nil
	batchBytes int64
	totalBytes int64
	bucket     []byte
	dst        *bolt.Bucket
}

func (c *copier) put(bucket, k, v []byte) (err error) {
	if c.tx == nil {
		if c.tx, err = c.db.Begin(true); err != nil {
			return err
		}
		c.dst = nil
	}
	if c.dst == nil || string(bucket) != string(c.bucket) {
		if c.dst, err = c.tx.CreateBucketIfNotExists(bucket); err != nil {
			return err
		}
		c.dst.FillPercent = 1 // pairs come in order, and none is added later
		c.bucket = bucket
	}
	if k == nil {
		return nil
	}
	if err := c.dst.Put(k, v); err != nil {
		return err
	}
	n := int64(len(k) + len(v))
	c.batchBytes += n
	c.totalBytes += n
	if c.batchBytes >= copyBatchBytes {
		if err := c.commit(); err != nil {
			return err
		}
		if err := c.flush(); err != nil {
			return err
		}
		if err := c.checkSpace(c.totalBytes); err != nil {
			return err
		}
	}
	return c.throttle.yield()
}

// flush flushes the new part of the file to the disk, piece by piece.
func (c *copier) flush() error {
	fi, err := c.file.Stat()
	if err != nil {
		return err
	}
	for ; c.flushed < fi.Size(); c.flushed = min(c.flushed+flushBytes, fi.Size()) {
		if err := c.throttle.yield(); err != nil {
			return err
		}
		if err := syncRange(c.file, c.flushed, flushBytes); err != nil {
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
	c.tx, c.batchBytes = nil, 0
	return tx.Commit()
}

func (c *copier) rollback() {
	if c.tx != nil {
		c.tx.Rollback()
	}
}

// sealSnapshot truncates the file of a closed database after its last page, and appends a checksum. That is the format
// of etcd's snapshots.
func sealSnapshot(path string, t *throttle) error {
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
	if _, err := io.Copy(sum, throttledReader{f, t}); err != nil {
		return err
	}
	if _, err := f.Write(sum.Sum(nil)); err != nil {
		return err
	}
	if err := f.Sync(); err != nil {
		return err
	}
	return dropPageCache(f, 0)
}

// FinishSnapshot makes a snapshot of the file that CopyDB has written. It syncs the file, reads it back from the disk,
// and compares that with content. ctx must be the context with which t was created.
func FinishSnapshot(ctx context.Context, path string, content Content, t *throttle) (facts SnapshotFacts, err error) {
	if err := sealSnapshot(path, t); err != nil {
		return facts, fmt.Errorf("write snapshot: %w", err)
	}
	facts, err = checkSnapshot(path, t)
	switch {
	case err != nil && ctx.Err() != nil:
		err = fmt.Errorf("check snapshot: %w", context.Cause(ctx))
	case err == nil && facts.content != content:
		err = corruptSnapshotError(path, "what was read back from the disk is not what was written", nil)
	}
	return facts, err
}

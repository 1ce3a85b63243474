//go:build unix

package embed_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	bolt "go.etcd.io/bbolt"
	"golang.org/x/sys/unix"

	"github.com/quorate/quorate/embed"
)

// setVersion stores a future version in the database.
func setVersion(dir, bucket, key string) {
	db, err := bolt.Open(dbFile(dir), 0o600, nil)
	must(err)
	must(db.Update(func(tx *bolt.Tx) error { return tx.Bucket([]byte(bucket)).Put([]byte(key), []byte("3.99.0")) }))
	must(db.Close())
}

// limitFileSize simulates a full disk: writes past size fail with EFBIG.
func limitFileSize(size uint64) {
	ignoreSIGXFSZ()
	must(unix.Setrlimit(unix.RLIMIT_FSIZE, &unix.Rlimit{Cur: size, Max: unix.RLIM_INFINITY}))
}

// exhaustDescriptors keeps the process from opening files until restore is called.
func exhaustDescriptors() (restore func()) {
	var was unix.Rlimit
	must(unix.Getrlimit(unix.RLIMIT_NOFILE, &was))
	next, err := unix.Dup(0) // the lowest free descriptor
	must(err)
	must(unix.Close(next))
	must(unix.Setrlimit(unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: uint64(next), Max: was.Max}))
	return func() { must(unix.Setrlimit(unix.RLIMIT_NOFILE, &was)) }
}

// startWithoutDescriptors inspects intact data and starts on it while no file can be opened.
func startWithoutDescriptors(dir string) error {
	populateDir(dir)
	c := config(dir)
	defer exhaustDescriptors()()
	if d, err := embed.Inspect(c); !errors.Is(err, embed.ErrConfig) {
		return fmt.Errorf("Inspect returned %+v, %v", d, err)
	}
	return startError(c)
}

// startWithLockedDB starts while the database is locked, as by another program.
func startWithLockedDB(dir string) error {
	populateDir(dir)
	f, err := os.Open(dbFile(dir))
	must(err)
	defer f.Close()
	must(unix.Flock(int(f.Fd()), unix.LOCK_EX))
	return startError(config(dir))
}

// startWithBusySocket starts while a listener with a full backlog holds the socket's path.
func startWithBusySocket(dir string) error {
	c := config(dir)
	c.Socket = filepath.Join(dir, "s")
	l, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM, 0)
	must(err)
	must(unix.Bind(l, &unix.SockaddrUnix{Name: c.Socket}))
	must(unix.Listen(l, 0))
	for err == nil {
		caller, e := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM, 0)
		must(errors.Join(e, unix.SetNonblock(caller, true)))
		err = unix.Connect(caller, &unix.SockaddrUnix{Name: c.Socket})
	}
	return startError(c)
}

// fillDisk writes until the member dies, and checks how that is reported.
func fillDisk(m *member) error {
	m.write(1)
	limitFileSize(1 << 20)
	for i := 0; ; i++ {
		if _, err := m.Client().Put(m.ctx, "k"+strconv.Itoa(i), strings.Repeat("x", 32<<10)); err != nil {
			break
		}
	}
	select {
	case <-m.Done():
	case <-m.ctx.Done():
		return errors.New("Done is not closed")
	}
	var reported error
	select {
	case reported = <-m.fatal:
	case <-m.ctx.Done():
		return errors.New("OnFatal is not called")
	}
	if !errors.Is(reported, m.Err()) {
		return errors.New("OnFatal received a different error")
	}
	if _, err := m.Client().Get(m.ctx, "k"); !errors.Is(err, embed.ErrNoSpace) {
		return errors.New("a read on a dead member does not return the cause")
	}
	began := time.Now()
	if err := m.stop(); !errors.Is(err, m.Err()) || time.Since(began) > rowLimit/2 {
		return errors.New("Stop on a dead member is slow or returns a different error")
	}
	return m.Err()
}

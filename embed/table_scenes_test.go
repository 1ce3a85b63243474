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

// setVersion makes the database claim a version of the future.
func setVersion(dir, bucket, key string) {
	db, err := bolt.Open(dbFile(dir), 0o600, nil)
	must(err)
	must(db.Update(func(tx *bolt.Tx) error { return tx.Bucket([]byte(bucket)).Put([]byte(key), []byte("3.99.0")) }))
	must(db.Close())
}

// limitFiles is a full disk without one: writes past size fail with EFBIG.
func limitFiles(size uint64) {
	ignoreSIGXFSZ()
	must(unix.Setrlimit(unix.RLIMIT_FSIZE, &unix.Rlimit{Cur: size, Max: unix.RLIM_INFINITY}))
}

// noMoreFiles lets the process open no more files until more is called.
func noMoreFiles() (more func()) {
	var was unix.Rlimit
	must(unix.Getrlimit(unix.RLIMIT_NOFILE, &was))
	next, err := unix.Dup(0) // the lowest that is free
	must(err)
	must(unix.Close(next))
	must(unix.Setrlimit(unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: uint64(next), Max: was.Max}))
	return func() { must(unix.Setrlimit(unix.RLIMIT_NOFILE, &was)) }
}

// withoutFiles looks at good data, and starts on it, when no file can be opened.
func withoutFiles(dir string) error {
	stopped(dir)
	c := config(dir)
	defer noMoreFiles()()
	if d, err := embed.Look(c); !errors.Is(err, embed.ErrConfig) {
		return fmt.Errorf("it looks like %+v, %v", d, err)
	}
	return refused(c)
}

// read has the database open in another program.
func read(dir string) error {
	stopped(dir)
	f, err := os.Open(dbFile(dir))
	must(err)
	defer f.Close()
	must(unix.Flock(int(f.Fd()), unix.LOCK_EX))
	return refused(config(dir))
}

// busySocket has a living process listen on the socket's path. That process has not yet answered its callers.
func busySocket(dir string) error {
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
	return refused(c)
}

// fill writes until the member dies, and checks how it does.
func fill(m *member) error {
	m.write(1)
	limitFiles(1 << 20)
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
	var told error
	select {
	case told = <-m.fatal:
	case <-m.ctx.Done():
		return errors.New("OnFatal is not called")
	}
	if !errors.Is(told, m.Err()) {
		return errors.New("OnFatal was told something else")
	}
	if _, err := m.Client().Get(m.ctx, "k"); !errors.Is(err, embed.ErrNoSpace) {
		return errors.New("a read of a dead member does not say why")
	}
	began := time.Now()
	if err := m.stop(); !errors.Is(err, m.Err()) || time.Since(began) > rowLimit/2 {
		return errors.New("Stop of a dead member")
	}
	return m.Err()
}

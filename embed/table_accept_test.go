//go:build unix

package embed_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/http"
	"net/netip"
	"net/url"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/pki"
	"github.com/quorate/quorate/internal/wait"
)

// acceptWithoutDescriptors has a peer connect while the process is out of file descriptors. That is logged, and
// connections are accepted again as soon as descriptors are free.
func acceptWithoutDescriptors(dir string) error {
	keys, err := pki.Derive(pki.NewSecret(), "test")
	must(err)
	f, err := keys.WriteFiles(filepath.Join(dir, "tls"), 0, time.Now())
	must(err)
	c := config(dir)
	c.PeerURL = strings.Replace(c.PeerURL, "http:", "https:", 1)
	c.PeerTLS = peerTLS(f)
	recorder := logRecorder{"the raft port is temporarily not accepting", make(chan struct{}, 1)}
	c.Logger = slog.New(recorder)
	m := launchReady(c)

	var callers [16]int // more than the descriptors that the process may close meanwhile
	for i := range callers {
		callers[i], err = unix.Socket(unix.AF_INET, unix.SOCK_STREAM, 0)
		must(err)
	}
	restore := exhaustDescriptors()
	u, err := url.Parse(c.PeerURL)
	must(err)
	for _, c := range callers {
		must(unix.Connect(c, sockaddr(u.Host)))
	}
	select {
	case <-recorder.matched:
	case <-m.ctx.Done():
		return errors.New("the accept failure was not logged")
	}
	restore()

	cert, err := tls.LoadX509KeyPair(f.ClientCertFile, f.ClientKeyFile)
	must(err)
	t := &http.Transport{TLSClientConfig: &tls.Config{Certificates: []tls.Certificate{cert}, InsecureSkipVerify: true}}
	q, err := http.NewRequestWithContext(m.ctx, http.MethodGet, c.PeerURL+"/version", nil)
	must(err)
	resp, err := t.RoundTrip(q)
	if err != nil {
		return err
	}
	resp.Body.Close()
	return m.stop()
}

// runWithoutDescriptors exhausts the file descriptors while etcd saves snapshots, preallocates a segment and purges.
// The member keeps writing, catches up on that work later, and restarts with all its data.
func runWithoutDescriptors(dir string) error {
	embed.SmallSegments()
	c := config(dir)
	c.EtcdConfig = func(e *embed.EtcdConfig) { e.SnapshotCount, e.MaxWalFiles = 20, 1 }
	recorder := logRecorder{"the next WAL segment", make(chan struct{}, 1)}
	c.Logger = slog.New(recorder)
	m := launchReady(c)
	large := func(n int) {
		for range n {
			_, err := m.Client().Put(m.ctx, "large", strings.Repeat("x", 100<<10))
			must(err)
		}
	}
	large(10) // several segments, and no snapshot of them

	// TakeNextSegment would block forever if etcd had not opened that file yet.
	for {
		spare, _ := filepath.Glob(filepath.Join(filepath.Dir(walFile(dir)), "*.tmp"))
		if len(spare) > 0 {
			break
		}
		if !wait.Sleep(m.ctx, time.Millisecond) {
			return errors.New("etcd preallocates no segment")
		}
	}

	var was unix.Rlimit
	must(unix.Getrlimit(unix.RLIMIT_NOFILE, &was))
	must(unix.Setrlimit(unix.RLIMIT_NOFILE, &unix.Rlimit{Max: was.Max}))
	taken := m.TakeNextSegment()
	m.write(100)
	if m.Purge() == nil {
		return errors.New("a directory was read without a file descriptor")
	}
	select {
	case <-recorder.matched:
	case <-m.Done():
		return m.Err()
	case <-m.ctx.Done():
		return errors.New("the failed preallocation was not logged")
	}
	must(unix.Setrlimit(unix.RLIMIT_NOFILE, &was))
	must(taken.Close())
	must(m.Purge()) // etcd has unlocked segments that the next start needs
	large(6)
	must(m.stop())

	m = launchReady(c)
	if got, err := m.Client().Get(m.ctx, "large"); err != nil || got.Count != 1 || got.Kvs[0].Version != 16 {
		return fmt.Errorf("writes are lost: %v", err)
	}
	if err := m.write(100).Purge(); (err != nil && !errors.Is(err, fs.ErrNotExist)) || strings.Contains(walFile(dir), "/0000000000000000-") {
		return fmt.Errorf("old segments were not purged: %v", err)
	}
	return m.stop()
}

// logRecorder signals when a log message contains text.
type logRecorder struct {
	text    string
	matched chan struct{}
}

func (h logRecorder) Enabled(context.Context, slog.Level) bool { return true }
func (h logRecorder) WithAttrs([]slog.Attr) slog.Handler       { return h }
func (h logRecorder) WithGroup(string) slog.Handler            { return h }
func (h logRecorder) Handle(_ context.Context, r slog.Record) error {
	if strings.Contains(r.Message, h.text) {
		wait.Signal(h.matched)
	}
	return nil
}

func sockaddr(host string) unix.Sockaddr {
	a := netip.MustParseAddrPort(host)
	return &unix.SockaddrInet4{Addr: a.Addr().As4(), Port: int(a.Port())}
}

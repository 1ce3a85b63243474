package embed_test

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net/http"
	"net/netip"
	"net/url"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/quorate/quorate/internal/pki"
	"github.com/quorate/quorate/internal/wait"
)

// unheard: the process may open no more files when another member calls. That is
// told, and the next one is heard as soon as files can be opened again.
func unheard(dir string) error {
	keys, err := pki.Derive(pki.NewSecret(), "test")
	must(err)
	f, err := keys.WriteFiles(filepath.Join(dir, "tls"), 0, time.Now())
	must(err)
	c := config(dir)
	c.PeerURL = strings.Replace(c.PeerURL, "http:", "https:", 1)
	c.PeerTLS = peerTLS(f)
	told := make(hearer, 1)
	c.Logger = slog.New(told)
	m := begin(c)
	must(awaitFileWork(m.ctx))

	var callers [16]int // more than files that the process may close meanwhile
	for i := range callers {
		callers[i], err = unix.Socket(unix.AF_INET, unix.SOCK_STREAM, 0)
		must(err)
	}
	more := noMoreFiles()
	u, err := url.Parse(c.PeerURL)
	must(err)
	for _, c := range callers {
		must(unix.Connect(c, sockaddr(u.Host)))
	}
	select {
	case <-told:
	case <-m.ctx.Done():
		return errors.New("nobody was told")
	}
	more()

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

// awaitFileWork waits until etcd has opened the files that it opens in the background after a start:
// three goroutines list a directory each, and one prepares the next log file. If one of them finds no
// file to open, the member dies. Only their stacks show that they are done.
func awaitFileWork(ctx context.Context) error {
	done := regexp.MustCompile(`\[select\]:\n\S+(fileutil\.purgeFile\.func|filePipeline\)\.run)`)
	stacks := make([]byte, 1<<20)
	for len(done.FindAll(stacks[:runtime.Stack(stacks, true)], -1)) < 4 {
		if !wait.Sleep(ctx, time.Millisecond) {
			return errors.New("etcd's work on files has not ended")
		}
	}
	return nil
}

// hearer hears a log for the news that nobody gets in.
type hearer chan struct{}

func (h hearer) Enabled(context.Context, slog.Level) bool { return true }
func (h hearer) WithAttrs([]slog.Attr) slog.Handler       { return h }
func (h hearer) WithGroup(string) slog.Handler            { return h }
func (h hearer) Handle(_ context.Context, r slog.Record) error {
	if strings.Contains(r.Message, "no other member can connect") {
		select {
		case h <- struct{}{}:
		default:
		}
	}
	return nil
}

func sockaddr(host string) unix.Sockaddr {
	a := netip.MustParseAddrPort(host)
	return &unix.SockaddrInet4{Addr: a.Addr().As4(), Port: int(a.Port())}
}

package node

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate/quorate/internal/pki"
	"github.com/quorate/quorate/node/internal/datadir"
)

// Who looks between the two files of a renewed pair sees no pair. That is told for
// a moment, not for an hour.
func TestOwnCertificatesAmidRenewal(t *testing.T) {
	keys, err := pki.Derive(pki.NewSecret(), "acme")
	if err != nil {
		t.Fatal(err)
	}
	f, err := keys.WriteFiles(filepath.Join(t.TempDir(), "tls"), 0, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		n := &Node{cfg: Config{TLS: TLS{CAFile: f.CAFile, CertFile: f.CertFile, KeyFile: f.KeyFile, ClientCertFile: f.ClientCertFile, ClientKeyFile: f.ClientKeyFile, ServerName: f.ServerName}}}
		if err := n.checkOwn(); err != nil {
			t.Fatal(err)
		}
		move := func(from, to string) {
			if err := os.Rename(from, to); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(ownCheckPeriod)
		move(f.KeyFile, f.KeyFile+".new")
		n.renewIdentity()
		if len(n.identity.load().problems) != 1 {
			t.Fatal("a missing key is no problem")
		}
		move(f.KeyFile+".new", f.KeyFile)
		time.Sleep(time.Minute)
		n.renewIdentity()
		if p := n.identity.load().problems; len(p) > 0 {
			t.Errorf("a minute after the key was back: %v", p)
		}
	})
}

// A disk that is full when certificates are due is not filled with the news of it.
func TestRenewalFailsQuietly(t *testing.T) {
	keys, err := pki.Derive(pki.NewSecret(), "acme")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		n := &Node{cfg: Config{CertLifetime: time.Hour}, dir: datadir.Dir{Path: dir}, log: slog.New(slog.NewTextHandler(&log, nil)), events: newEventLog()}
		if err := n.mint(keys); err != nil {
			t.Fatal(err)
		}
		first := n.identity.load().end
		tls := filepath.Join(dir, "tls")
		for _, move := range []func() error{
			func() error { return os.Rename(tls, tls+".away") },
			func() error { return os.WriteFile(tls, nil, 0o600) }, // in the place of the directory
		} {
			if err := move(); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(45 * time.Minute)
		for range 600 {
			n.renewIdentity()
			time.Sleep(loopPeriod)
		}
		if lines := strings.Count(log.String(), "renew certificates"); lines != 10 {
			t.Errorf("%d lines in ten minutes:\n%s", lines, &log)
		}
		if err := os.Remove(tls); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if n.renewIdentity(); !n.identity.load().end.After(first) {
			t.Error("they are not renewed once they can be")
		}
	})
}

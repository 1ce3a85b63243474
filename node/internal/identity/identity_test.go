package identity

import (
	"bytes"
	"crypto/tls"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate/quorate/internal/pki"
)

// A check between the writes of certificate and key sees a mismatch. That problem must clear soon, not after an hour.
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
		i := &Identity{Own: &pki.CustomCerts{
			CAFile:         f.CAFile,
			CertFile:       f.CertFile,
			KeyFile:        f.KeyFile,
			ClientCertFile: f.ClientCertFile,
			ClientKeyFile:  f.ClientKeyFile,
			ServerName:     f.ServerName,
		}}
		if err := i.checkUserCerts(); err != nil {
			t.Fatal(err)
		}
		move := func(from, to string) {
			if err := os.Rename(from, to); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(checkInterval)
		move(f.KeyFile, f.KeyFile+".new")
		i.Renew()
		if len(i.Current().Problems) != 1 {
			t.Fatal("a missing key is no problem")
		}
		move(f.KeyFile+".new", f.KeyFile)
		time.Sleep(time.Minute)
		i.Renew()
		if p := i.Current().Problems; len(p) > 0 {
			t.Errorf("a minute after the key was back: %v", p)
		}
	})
}

// A renewal that fails on a full disk does not flood the log.
func TestRenewalFailsQuietly(t *testing.T) {
	keys, err := pki.Derive(pki.NewSecret(), "acme")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		i := &Identity{Lifetime: time.Hour, Dir: filepath.Join(dir, "tls"), Log: slog.New(slog.NewTextHandler(&log, nil))}
		if err := i.issueCertificates(keys); err != nil {
			t.Fatal(err)
		}
		first := i.Current().End
		tls := filepath.Join(dir, "tls")
		for _, move := range []func() error{
			func() error { return os.Rename(tls, tls+".away") },
			func() error { return os.WriteFile(tls, nil, 0o600) }, // in place of the directory
		} {
			if err := move(); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(45 * time.Minute)
		for range 600 {
			i.Renew()
			time.Sleep(time.Second)
		}
		if lines := strings.Count(log.String(), "renew certificates"); lines != 10 {
			t.Errorf("%d lines in ten minutes:\n%s", lines, &log)
		}
		if err := os.Remove(tls); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		i.Renew()
		if !i.Current().End.After(first) {
			t.Error("they are not renewed once they can be")
		}
	})
}

func TestRenewalDue(t *testing.T) {
	end := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	for _, tt := range []struct {
		end      time.Time
		lifetime time.Duration
		now      time.Time
		want     bool
	}{
		{time.Time{}, 0, end, false},
		{end, 3 * time.Hour, end.Add(-61 * time.Minute), false},
		{end, 3 * time.Hour, end.Add(-60 * time.Minute), true},
		{end, 3 * time.Hour, end.Add(time.Hour), true},
		{end, 3 * time.Hour, end.Add(-3*time.Hour - time.Second), false},
		{end.AddDate(10, 0, 0), 3 * time.Hour, end, true}, // the clock was ten years ahead
		{end, 3 * time.Hour, time.Unix(0, 0), false},      // it is wrong now
	} {
		if got := renewalDue(tt.end, tt.lifetime, tt.now); got != tt.want {
			t.Errorf("renewalDue(%v, %v, %v) = %v", tt.end, tt.lifetime, tt.now, got)
		}
	}
}

func TestRepair(t *testing.T) {
	dir := t.TempDir()
	i := &Identity{
		Dir:         filepath.Join(dir, "tls"),
		SecretFile:  filepath.Join(dir, "secret"),
		RetiredFile: filepath.Join(dir, "retired"),
		Log:         slog.New(slog.DiscardHandler),
	}
	if err := i.Load(Cluster{Name: "c"}); err != nil {
		t.Fatal(err)
	}
	sound := i.Current()
	i.Repair()
	if i.Current() != sound {
		t.Error("intact files were written again")
	}
	f := sound.Files
	for name, damage := range map[string]func() error{
		"a cut key":             func() error { return os.Truncate(f.KeyFile, 20) },
		"a missing certificate": func() error { return os.Remove(f.CertFile) },
	} {
		err := damage()
		i.Repair()
		if _, loading := tls.LoadX509KeyPair(f.CertFile, f.KeyFile); errors.Join(err, loading) != nil {
			t.Errorf("after %s: %v", name, errors.Join(err, loading))
		}
	}
}

func TestCorruptSecretOfSingleNode(t *testing.T) {
	dir := t.TempDir()
	i := &Identity{Dir: filepath.Join(dir, "tls"), SecretFile: filepath.Join(dir, "secret"),
		RetiredFile: filepath.Join(dir, "retired"), Log: slog.New(slog.DiscardHandler)}
	text := []byte(pki.NewSecret().Text())
	text[10] = '!'
	if err := os.WriteFile(i.SecretFile, text, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := i.Load(Cluster{Name: "c"}); err == nil || !strings.Contains(err.Error(), "or delete it") {
		t.Errorf("the error is %v", err)
	}
	if err := errors.Join(os.Remove(i.SecretFile), i.Load(Cluster{Name: "c"})); err != nil {
		t.Errorf("after that advice: %v", err)
	}
}

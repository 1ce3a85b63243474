//go:build full

package apps

import (
	"context"
	"crypto/ed25519"
	"crypto/x509"
	"encoding/pem"
	"math/big"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// After a failed renewal the port keeps its old certificate until that expires. An old CA beside a new one is no fault.
func TestWatchCerts(t *testing.T) {
	const day = 24 * time.Hour
	dir := t.TempDir()
	s := &app{Config: Config{Name: "shop", CAFile: filepath.Join(dir, "ca"), CertFile: filepath.Join(dir, "crt"), KeyFile: filepath.Join(dir, "key")}}
	public, private, _ := ed25519.GenerateKey(nil)
	write := func(path, kind string, blocks ...[]byte) {
		var text []byte
		for _, b := range blocks {
			text = append(text, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: b})...)
		}
		if err := os.WriteFile(path, text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	key, _ := x509.MarshalPKCS8PrivateKey(private)
	synctest.Test(t, func(t *testing.T) {
		valid := func(from, to time.Duration) []byte {
			c := &x509.Certificate{SerialNumber: big.NewInt(1), NotBefore: time.Now().Add(from), NotAfter: time.Now().Add(to)}
			der, err := x509.CreateCertificate(nil, c, c, public, private)
			if err != nil {
				t.Fatal(err)
			}
			return der
		}
		write(s.KeyFile, "PRIVATE KEY", key)
		write(s.CertFile, "CERTIFICATE", valid(-day, 365*day))
		write(s.CAFile, "CERTIFICATE", valid(-9*day, -day), valid(-day, 999*day))
		var err error
		if s.userTLS, err = s.loadTLS(); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go s.watchCerts(ctx)
		for _, step := range []struct {
			do   func()
			want string
		}{
			{func() {}, ""},
			{func() { write(s.CertFile, "CERTIFICATE", valid(-365*day, 2*certCheckInterval+2*certRetryInterval)) }, "app-cert-expires-soon"},
			{func() { os.Remove(s.KeyFile); write(s.CertFile, "CERTIFICATE", valid(0, 365*day)) }, "app-cert-expired app-cert-file"},
			{func() { write(s.KeyFile, "PRIVATE KEY", key) }, ""},
			{func() { write(s.CAFile, "CERTIFICATE", valid(day, 999*day)) }, "app-cert-not-yet-valid"},
			{func() { write(s.CAFile, "CERTIFICATE", valid(-9*day, -day)) }, "app-cert-expired"},
		} {
			step.do()
			time.Sleep(certCheckInterval + 2*certRetryInterval + time.Second)
			synctest.Wait()
			var codes []string
			for _, p := range *s.certProblems.Load() {
				codes = append(codes, p.Code)
			}
			if got := strings.Join(codes, " "); got != step.want {
				t.Errorf("the problems are %q, want %q", got, step.want)
			}
		}
	})
}

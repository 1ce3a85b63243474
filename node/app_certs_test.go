package node_test

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/quorate/quorate/node"
)

func TestPortCertificateIsWatched(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	app := node.App{Name: "shop", Port: reservePorts(t, 1), CertFile: filepath.Join(dir, "crt"), KeyFile: filepath.Join(dir, "key")}
	app.CAFile = app.CertFile
	public, private, _ := ed25519.GenerateKey(nil)
	expired := &x509.Certificate{NotBefore: time.Now().Add(-48 * time.Hour), NotAfter: time.Now().Add(-time.Hour)}
	cert, err1 := x509.CreateCertificate(rand.Reader, expired, expired, public, private)
	key, err2 := x509.MarshalPKCS8PrivateKey(private)
	if err := errors.Join(err1, err2, os.WriteFile(app.CertFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), 0o600),
		os.WriteFile(app.KeyFile, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}), 0o600)); err != nil {
		t.Fatal(err)
	}
	awaitProblemText(t, start(t, node.Config{Apps: []node.App{app}}), "app-cert-expired", app.CertFile)
}

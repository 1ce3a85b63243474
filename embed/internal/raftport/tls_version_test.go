package raftport

import (
	"crypto/tls"
	"net"
	"path/filepath"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/quorate/quorate/internal/pki"
)

func TestOnlyTLS13(t *testing.T) {
	keys, err := pki.Derive(pki.NewSecret(), "acme")
	if err != nil {
		t.Fatal(err)
	}
	f, err := keys.WriteFiles(filepath.Join(t.TempDir(), "tls"), 0, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	info := transport.TLSInfo{CertFile: f.CertFile, KeyFile: f.KeyFile, ClientCertFile: f.ClientCertFile, ClientKeyFile: f.ClientKeyFile,
		TrustedCAFile: f.CAFile, ServerName: f.ServerName}
	server, err := serverConfig(info)
	if err != nil {
		t.Fatal(err)
	}
	for version, accepted := range map[uint16]bool{tls.VersionTLS12: false, tls.VersionTLS13: true} {
		client, err := info.ClientConfig()
		if err != nil {
			t.Fatal(err)
		}
		client.MaxVersion = version
		near, far := net.Pipe()
		done := make(chan struct{})
		go func() {
			defer close(done)
			tls.Server(far, server).Handshake()
		}()
		err = tls.Client(near, client).Handshake()
		near.Close()
		<-done
		if (err == nil) != accepted {
			t.Errorf("%s: %v", tls.VersionName(version), err)
		}
	}
}

package embed_test

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/testenv"
)

// Cleaning /run removes the socket. It is recreated, and its clients reconnect.
func TestSocketIsServedAgain(t *testing.T) {
	t.Parallel()
	c := fastConfig(t)
	dir := filepath.Join(testenv.ShortDir(t), "run")
	c.Socket = filepath.Join(dir, "etcd.sock")
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	m := startReady(t, c)
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{"unix://" + c.Socket}})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	put := func() {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
		defer cancel()
		if _, err := client.Put(ctx, "k", "v"); err != nil {
			t.Fatal(err)
		}
	}
	eventually(t, "KeepSocket finds the socket intact", func() bool { put(); again, err := m.KeepSocket(); return !again && err == nil })
	for range 2 {
		if err := os.RemoveAll(dir); err != nil {
			t.Fatal(err)
		}
		if _, err := m.KeepSocket(); !errors.Is(err, embed.ErrSocket) {
			t.Fatalf("without a directory: %v", err)
		}
		if err := os.Mkdir(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		if again, err := m.KeepSocket(); !again || err != nil {
			t.Fatalf("KeepSocket after the removal: %v, %v", again, err)
		}
		if again, err := m.KeepSocket(); again || err != nil {
			t.Fatalf("second KeepSocket: %v, %v", again, err)
		}
		if fi, err := os.Stat(c.Socket); err != nil || fi.Mode().Perm() != 0o600 {
			t.Errorf("the socket is %v, %v", fi, err)
		}
		client.ActiveConnection().ResetConnectBackoff()
		put()
		page := httpGet(t, c.Socket, "/version")
		if !strings.Contains(page, "etcdserver") {
			t.Errorf("/version returned %q", page)
		}
	}
	// Another listener's socket is left alone.
	os.Remove(c.Socket)
	other, err := net.Listen("unix", c.Socket)
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	if _, err := m.KeepSocket(); !errors.Is(err, embed.ErrSocket) || !strings.Contains(err.Error(), "in use") {
		t.Errorf("with another listener: %v", err)
	}
}

// The socket still works if EtcdConfig adds a client port.
func TestSocketBesidePort(t *testing.T) {
	t.Parallel()
	c := fastConfig(t)
	c.Socket = filepath.Join(testenv.ShortDir(t), "s")
	port := strings.Replace(freeURL(t), "http:", "https:", 1)
	c.EtcdConfig = func(e *embed.EtcdConfig) {
		u, err := url.Parse(port)
		if err != nil {
			t.Error(err)
			return
		}
		e.ClientAutoTLS = true
		e.ListenClientUrls, e.AdvertiseClientUrls = append(e.ListenClientUrls, *u), append(e.AdvertiseClientUrls, *u)
	}
	m := startReady(t, c)
	put := func(what string, client *clientv3.Client) {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		if _, err := client.Put(ctx, "k", "v"); err != nil {
			t.Errorf("%s: %v", what, err)
		}
	}
	put("the socket", dial(t, c.Socket))
	overTLS, err := clientv3.New(clientv3.Config{Endpoints: []string{port}, TLS: &tls.Config{InsecureSkipVerify: true}})
	if err != nil {
		t.Fatal(err)
	}
	defer overTLS.Close()
	put("the port", overTLS)
	if err := os.Remove(c.Socket); err != nil {
		t.Fatal(err)
	}
	if again, err := m.KeepSocket(); !again || err != nil {
		t.Fatalf("KeepSocket after the removal: %v, %v", again, err)
	}
	put("the recreated socket", dial(t, c.Socket))
	put("the port after that", overTLS)
}

func httpGet(t *testing.T, socket, path string) string {
	t.Helper()
	tr := &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}}
	resp, err := (&http.Client{Transport: tr}).Get("http://etcd" + path)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

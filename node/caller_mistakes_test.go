package node_test

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
)

func TestReadyWithCancelledContext(t *testing.T) {
	n := nodetest.New(t)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	err := n.Ready(ctx)
	if !errors.Is(err, context.Canceled) || !strings.Contains(err.Error(), "cancelled before the call") {
		t.Errorf("Ready on a healthy node: %v", err)
	}
}

func TestDialWrongPath(t *testing.T) {
	dir := t.TempDir()
	socket := filepath.Join(dir, "s")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	// A real gRPC server may hang up before the request is written, which gives another error.
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		conn, _, _ := w.(http.Hijacker).Hijack()
		defer conn.Close()
		io.WriteString(conn, "\x00\x00\x00\x04\x00\x00\x00\x00\x00") // an HTTP/2 SETTINGS frame
	})}
	go server.Serve(l)
	defer server.Close()

	for path, want := range map[string]string{
		dir:                "it is a directory",
		"unix://" + socket: "it is a URL",
		socket:             "it does not speak HTTP/1",
	} {
		_, err := node.Dial(testContext(t, time.Minute), path)
		if !errors.Is(err, node.ErrSocket) || !strings.Contains(err.Error(), want) {
			t.Errorf("Dial(%q): %v, want %q", path, err, want)
		}
	}
}

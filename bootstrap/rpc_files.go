package bootstrap

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
)

// FilesProto is what a node asks for by ALPN at the port of the cluster RPC, to fetch files. What follows
// is HTTP/1.1. An older build refuses it.
const FilesProto = "quorate-files/1"

// offerFiles hands connections for FilesProto to RPCConfig.Files. They give up their places, so that the
// cluster's own questions find some.
func (r *RPC) offerFiles(c *tls.Config) {
	if r.cfg.Files == nil {
		return
	}
	if r.srv.TLSNextProto == nil {
		r.srv.TLSNextProto = map[string]func(*http.Server, *tls.Conn, http.Handler){}
	}
	c.NextProtos = append(c.NextProtos, FilesProto)
	r.srv.TLSNextProto[FilesProto] = func(_ *http.Server, c *tls.Conn, _ http.Handler) {
		proven(c)
		r.cfg.Files(filesConn{c, c.NetConn()})
	}
}

// Files connects to the cluster RPC at addr, for FilesProto.
func (a *Asker) Files(ctx context.Context, addr string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*rpcWait)
	defer cancel()
	raw, err := a.dial(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	conf := a.cfg.TLS.Clone()
	conf.MinVersion, conf.NextProtos = tls.VersionTLS13, []string{FilesProto}
	t := tls.Client(raw, conf)
	if err := t.HandshakeContext(ctx); err != nil {
		raw.Close()
		return nil, fmt.Errorf("connect to %s for files: %w", addr, err)
	}
	return filesConn{t, raw}, nil
}

// A filesConn closes without a TLS close alert, which a peer that hangs would block.
type filesConn struct {
	net.Conn
	raw net.Conn
}

func (c filesConn) Close() error { return c.raw.Close() }

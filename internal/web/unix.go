package web

import (
	"context"
	"net"
	"net/http"
)

// UnixTransport returns a transport that sends every request to the socket at path, each on a connection of its own.
func UnixTransport(path string) *http.Transport {
	return &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", path)
	}}
}

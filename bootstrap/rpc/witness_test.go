package rpc_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"

	"github.com/quorate/quorate/bootstrap/rpc"
)

func TestWitnessAnswersOnlyItsCluster(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	id, addr := acme(t), l.Addr().(*net.TCPAddr).AddrPort()
	var calls atomic.Int32
	server, err := rpc.Serve(rpc.ServerConfig{Listener: l, TLS: id.server, Cluster: "acme", PeerStatus: newPeerStatus,
		Witness: func(_ context.Context, question []byte) []byte { calls.Add(1); return question }})
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	own := newClient(t, "acme", id.client, nil)
	if got, err := own.Witness(t.Context(), addr, []byte(`"hello"`)); string(got) != `"hello"` {
		t.Errorf("got %s, %v", got, err)
	}
	anonymous := id.client.Clone()
	anonymous.Certificates, anonymous.GetClientCertificate = nil, nil
	for name, cl := range map[string]*rpc.Client{
		"another cluster": newClient(t, "other", id.client, nil), "no certificate": newClient(t, "acme", anonymous, nil),
	} {
		if _, err := cl.Witness(t.Context(), addr, []byte("{}")); err == nil || calls.Load() != 1 {
			t.Errorf("%s: %v, after %d calls", name, err, calls.Load())
		}
	}
	if _, err := own.Witness(t.Context(), serve(t, "acme", id.server, newPeerStatus(), nil).addr, []byte("{}")); err == nil {
		t.Error("a node without a witness answers")
	}
}

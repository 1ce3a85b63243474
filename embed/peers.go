package embed

import (
	"net/http"
	"time"

	"go.etcd.io/etcd/server/v3/etcdserver/api/etcdhttp"

	"github.com/quorate/quorate/embed/internal/raftport"
)

// peerHandler answers the other members: it is etcd's handler behind ours.
func (m *Member) peerHandler() http.Handler {
	h := m.gates.Store.WhileOpen(raftport.Comparable(etcdhttp.NewPeerHandler(m.etcd.GetLogger(), m.srv), m.srv.KV))
	h = raftport.KeepLeases(h, m.gates.Revocations.IsAsked, m.failover.sent, m.log)
	return raftport.AfterData(m.failover.watch(h))
}

// otherPeerURLs are the addresses of the other members.
func (m *Member) otherPeerURLs() (urls []string) {
	for _, x := range m.Members() {
		if x.ID != uint64(m.srv.MemberID()) {
			urls = append(urls, x.PeerURLs...)
		}
	}
	return urls
}

// callSilence bounds the silence on outgoing connections, which also carry
// databases. It is longer than the bound on incoming ones, because the kernel
// counts a receiver's wait for its disk as silence.
var callSilence = 10 * time.Second

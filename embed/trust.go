package embed

import (
	"errors"
	"io"
)

var errFixedTrust = errors.New("embed: this version of etcd cannot change its CA while it runs")

// Retrust reads PeerTLS.CAFile again. All later connections with other members use the authorities that
// the file has now. With cut, Retrust ends all earlier connections, and raft opens them again within a
// tenth of a second. Set cut if an authority was removed. After an error, the member must be restarted to
// trust the right authorities.
func (m *Member) Retrust(cut bool) error {
	if _, ok := m.streamBodies(); !ok || m.port == nil {
		return errFixedTrust
	}
	return m.port.Retrust(cut, func() []io.Closer {
		bodies, _ := m.streamBodies()
		return bodies
	})
}

// routeStreams lets Retrust reach the requests by which etcd opens its streams.
func (m *Member) routeStreams() {
	if t := m.private.Streams; t != nil {
		m.port.Route(t, pooledProbes{m.private.Pipeline})
	}
}

// streamBodies returns the bodies from which etcd reads the messages of all other members; see private.StreamBodies.
func (m *Member) streamBodies() (all []io.Closer, ok bool) {
	for _, x := range m.Members() {
		bodies, ok := m.private.StreamBodies(x.ID)
		if !ok {
			return nil, false
		}
		all = append(all, bodies...)
	}
	return all, true
}

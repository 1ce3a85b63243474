package embed

import (
	"errors"
	"fmt"

	"go.etcd.io/etcd/client/pkg/v3/types"
)

// Redirect has this member look for another one at url, whatever the member list says,
// until that one's entry in the list changes. It is for members that cannot correct the
// list, since they must find each other first. Who is reached there must still have a
// certificate of this cluster, and both IDs. It may be repeated: etcd forgets it when
// it reads the log of an earlier change of the list again.
func (m *Member) Redirect(id uint64, url string) error {
	urls, err := types.NewURLs([]string{url})
	if err != nil {
		return fmt.Errorf("parse peer URL: %w", err)
	}
	t := m.private.transport
	if t == nil {
		return errNoTransport
	}
	peer := types.ID(id)
	if m.detours.known(peer, url) && !t.ActiveSince(peer).IsZero() {
		return nil
	}
	t.UpdatePeer(peer, urls.StringSlice())
	m.detours.add(m.srv, m.private.requests, peer, urls[0])
	return nil
}

// CanRedirect tells whether [Member.Redirect] works with the etcd that this program is
// linked with.
func (m *Member) CanRedirect() bool { return m.private.transport != nil }

var errNoTransport = errors.New("embed: this version of etcd does not let its transport be told of another address")

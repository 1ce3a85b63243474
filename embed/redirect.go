package embed

import (
	"errors"
	"fmt"

	"go.etcd.io/etcd/client/pkg/v3/types"
)

// Redirect makes this member reach member id at url, whatever the member list says,
// until that entry of the list changes. It is for members that must find each other
// before they can correct the list. The peer at url must still have a certificate of
// this cluster, and the right cluster ID and member ID. It is safe to call Redirect
// again. That may be needed: etcd forgets the address when it replays an earlier change
// of the list.
func (m *Member) Redirect(id uint64, url string) error {
	urls, err := types.NewURLs([]string{url})
	if err != nil {
		return fmt.Errorf("parse peer URL: %w", err)
	}
	t := m.private.Transport
	if t == nil {
		return errNoTransport
	}
	peer := types.ID(id)
	if m.redirects.has(peer, url) && !t.ActiveSince(peer).IsZero() {
		return nil
	}
	t.UpdatePeer(peer, urls.StringSlice())
	m.redirects.add(m.srv, peer, urls[0])
	return nil
}

// CanRedirect reports whether [Member.Redirect] works with the etcd that this program
// is linked with.
func (m *Member) CanRedirect() bool { return m.private.Transport != nil }

var errNoTransport = errors.New("embed: this version of etcd cannot redirect a member to another address")

package identity

import (
	"bytes"
	"crypto/x509"
	"os"

	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/disk"
	"github.com/quorate/quorate/internal/pki"
)

// Two nodes with different secrets cannot connect, but they see each other's certificates. So a node presents a notice
// (see pki.Notices) for each retired secret. Both sides then know whose secret is newer.

func (i *Identity) readNotices() pki.Notices {
	text, _ := os.ReadFile(i.RetiredFile) // without the file, the node knows no former secret
	return pki.ParseNotices(text)
}

// writeNotices only logs a failure: the node works without notices.
func (i *Identity) writeNotices(all pki.Notices) {
	if old, _ := os.ReadFile(i.RetiredFile); bytes.Equal(old, all.PEM()) {
		return
	}
	if err := disk.WriteOwned(i.RetiredFile, all.PEM(), 0o600); err != nil {
		i.Log.Warn("record which secrets this node has had", "err", err)
	}
}

// loadNotices prepares the notice about the secret in use, since that secret may be gone at the next start.
// It publishes the notices about the secrets that are gone already.
func (i *Identity) loadNotices(keys *pki.Keys, c Cluster) error {
	var retired pki.Notices
	if c.Serves {
		own, err := keys.Notice(c.TookOver)
		if err != nil {
			return err
		}
		all := i.readNotices().With(own)
		i.writeNotices(all)
		retired = keys.Retired(all)
	}
	i.retired.Store(&retired)
	return nil
}

// Notices returns the notices that this node presents.
func (i *Identity) Notices() pki.Notices {
	if all := i.retired.Load(); all != nil {
		return *all
	}
	return nil
}

// CompareSecrets implements [rpc.ClientConfig].Compare.
func (i *Identity) CompareSecrets(chain []*x509.Certificate) (c rules.SecretMismatch) {
	if keys := i.Current().Keys; keys != nil {
		c.TookOver, c.Newer = keys.RetiredBy(chain[1:])
		c.Older = !c.Newer && i.Notices().Signed(chain[0])
	}
	return c
}

// ImportNotices stores the notices that an inviter has sent. keep means that this node's own notices still apply.
func (i *Identity) ImportNotices(pem string, keep bool) {
	var all pki.Notices
	if keep {
		all = i.readNotices()
	}
	for _, c := range pki.ParseNotices([]byte(pem)) {
		all = all.With(c)
	}
	i.writeNotices(all)
}

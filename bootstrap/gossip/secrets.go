package gossip

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
)

// Rekey replaces Config.Key and Config.Secrets while gossip runs, and announces the new fingerprints. Rekey must not be
// called concurrently.
func (g *Gossip) Rekey(key []byte, s Secrets) error {
	keys := (&Config{Key: key, Secrets: s}).keys()
	err := errors.Join(g.keyring.AddKey(key), g.keyring.UseKey(key))
	// memberlist removes a key by shifting the later keys, while other goroutines read them. So remove the last key
	// first.
	for _, old := range slices.Backward(g.keyring.GetKeys()[1:]) {
		if !bytes.Equal(old, s.SecondaryKey) {
			err = errors.Join(err, g.keyring.RemoveKey(old))
		}
	}
	for _, k := range keys {
		err = errors.Join(err, g.keyring.AddKey(k))
	}
	if err != nil {
		return fmt.Errorf("rotate gossip keys: %w", err)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.self.Primary, g.self.Secondary = s.Primary, s.Secondary
	g.publish()
	return nil
}

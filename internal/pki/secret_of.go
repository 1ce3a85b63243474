package pki

// SecretOf makes a secret of 256 bits that a key derivation function has returned. It is as hard to
// guess as the input of that function.
func SecretOf(key [32]byte) Secret { return Secret{hide(key[:])} }

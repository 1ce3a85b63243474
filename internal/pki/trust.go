package pki

// WithSecondary returns keys that sign and encrypt like k, and also accept what the keys of a second secret
// have signed or encrypted. A cluster needs this while its secret changes. If s is zero or k's own secret,
// the result trusts no second one.
func (k *Keys) WithSecondary(s Secret) (*Keys, error) {
	both := *k
	both.secondary = nil
	if s.IsZero() {
		return &both, nil
	}
	also, err := Derive(s, k.cluster)
	if err != nil {
		return nil, err
	}
	if !also.ca.Equal(k.ca) {
		both.secondary = also
	}
	return &both, nil
}

// Secondary returns the keys of the second secret, or nil; see [Keys.WithSecondary].
func (k *Keys) Secondary() *Keys { return k.secondary }

// SecretFingerprint is the [Secret.Fingerprint] of the secret behind the keys. It is empty for nil.
func (k *Keys) SecretFingerprint() string {
	if k == nil {
		return ""
	}
	return k.secret
}

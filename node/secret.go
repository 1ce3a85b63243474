package node

import (
	"log/slog"

	"github.com/quorate/quorate/internal/pki"
)

// Secret is where the cluster secret comes from. The zero value means no secret. Printing a Secret
// never reveals the secret.
type Secret struct {
	// This is a closure, because fmt prints unexported fields without calling their String method.
	read func() (pki.Secret, error)
}

// SecretFile takes the secret from a file, as peer secret new printed it. The
// file is read by Start, and must be readable by its owner only.
func SecretFile(path string) Secret {
	return Secret{read: func() (pki.Secret, error) { return pki.ReadSecretFile(path) }}
}

// SecretText takes the secret as peer secret new printed it, for programs that
// keep their secrets somewhere other than in files.
func SecretText(text string) Secret {
	return Secret{read: func() (pki.Secret, error) { return pki.ParseSecret(text) }}
}

// NewSecret generates a secret of 256 bits for a new cluster and returns its
// text.
func NewSecret() string { return pki.NewSecret().Text() }

// Fingerprint reads the secret, and returns the 8 hexadecimal digits by which [MemberStatus] names it.
// The digits reveal nothing about the secret. The result is empty for the zero value. The errors are
// those that Start would return for this secret.
func (s Secret) Fingerprint() (string, error) {
	secret, err := s.load()
	return secret.Fingerprint(), err
}

// load reads the secret. It returns the zero secret if there is none.
func (s Secret) load() (pki.Secret, error) {
	if s.read == nil {
		return pki.Secret{}, nil
	}
	return s.read()
}

// String says whether there is a secret, but reveals nothing else.
func (s Secret) String() string {
	if s.read == nil {
		return "node.Secret(none)"
	}
	return "node.Secret(set)"
}

// LogValue returns the same text as String.
func (s Secret) LogValue() slog.Value { return slog.StringValue(s.String()) }

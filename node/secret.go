package node

import (
	"context"
	"log/slog"

	"github.com/quorate/quorate/internal/observe"
	"github.com/quorate/quorate/internal/pki"
	"github.com/quorate/quorate/internal/text"
	"github.com/quorate/quorate/node/internal/identity"
	"github.com/quorate/quorate/node/internal/rekey"
)

// Secret is where the cluster secret comes from. The zero value means no secret. Printing a Secret
// never reveals the secret.
type Secret struct {
	// This is a closure, because fmt prints unexported fields without calling their String method.
	read identity.Source
}

// SecretFile takes the secret from a file, as peer secret new printed it. The
// file is read by Start, and must be readable by its owner only.
func SecretFile(path string) Secret {
	return Secret{read: func() (pki.Secret, error) { return pki.ReadSecretFile(path, text.DecodeBOM) }}
}

// SecretText takes the secret as peer secret new printed it, for programs that
// keep their secrets somewhere other than in files.
func SecretText(text string) Secret {
	return Secret{read: func() (pki.Secret, error) { return parseSecret(text) }}
}

func parseSecret(s string) (pki.Secret, error) { return pki.ParseSecret(text.DecodeBOM(s)) }

// NewSecret generates a secret of 256 bits for a new cluster and returns its
// text.
func NewSecret() string { return pki.NewSecret().Text() }

// Fingerprint reads the secret, and returns the 8 hexadecimal digits by which [MemberStatus] names it.
// The digits reveal nothing about the secret. The result is empty for the zero value. The errors are
// those that Start would return for this secret.
func (s Secret) Fingerprint() (string, error) {
	secret, err := s.read.Read()
	return secret.Fingerprint(), err
}

// String reports whether there is a secret, but reveals nothing else.
func (s Secret) String() string {
	if s.read == nil {
		return "node.Secret(none)"
	}
	return "node.Secret(set)"
}

// LogValue returns the same text as String.
func (s Secret) LogValue() slog.Value { return slog.StringValue(s.String()) }

// ChangeSecretOptions are the options of [Node.ChangeSecret]; the zero value is usable.
type ChangeSecretOptions struct {
	// Without has the names or IDs of machines that do not get the new secret, whether they are
	// running or not. Such a machine is cut off afterwards, and keeps its data. It can join again
	// with a pairing code. The other machines must have a majority of the votes.
	Without []string `json:"without,omitempty"`

	// ByCode hides the new secret from somebody who has the old one: use it after a leak. Each other machine
	// then gets the new secret through a pairing code. Progress receives the codes one at a time, and
	// [Node.Pairing] shows the current one. An operator must pass each code to [Node.Accept] on one of the
	// waiting machines, within ten minutes. If false, the new secret travels over TLS that the old secret
	// authenticates.
	ByCode bool `json:"by_code,omitempty"`

	// Progress is called before each step, on the caller's goroutine. It may be nil.
	Progress func(SecretStep) `json:"-"`
}

// A SecretStep is what a secret rotation does next.
type SecretStep struct {
	Round   int    `json:"round"`   // 1 to 3
	Machine string `json:"machine"` // the name of the machine that takes the step; empty with Code
	Text    string `json:"text"`    // for display; it never contains Code

	// With ChangeSecretOptions.ByCode: the change waits until one of the machines in Waiting accepts Code or
	// Link, which are those of an [Invitation].
	Code    string   `json:"code,omitempty"`
	Link    string   `json:"link,omitempty"`
	Waiting []string `json:"waiting,omitempty"`
}

// SecretChanged is the result of [Node.ChangeSecret].
type SecretChanged struct {
	Fingerprint string   `json:"fingerprint"` // of the new secret, as in [MemberStatus]
	Machines    []string `json:"machines"`    // the names of the machines that have it
	Without     []string `json:"without"`     // the names of the machines that were left out
	Apps        []string `json:"apps"`        // this node's applications that need a new [Node.AppCertificate]
}

// ChangeSecret gives all paired machines a new secret, and returns when no machine accepts the old
// secret any more. The change has three rounds. No member restarts, and locks stay. In the last
// round all connections between the machines are reopened, so a write may fail as it does when a leader
// stops.
//
// ChangeSecret needs a majority and every machine. It refuses before the first step if a machine is off,
// unless Without names that machine. If the call fails or this machine dies halfway, all machines keep
// working together, and the old secret may still be accepted: call ChangeSecret again, on any machine.
//
// After the change, the existing certificates of applications are invalid, and processes with
// Config.Client lose their access. On machines that set Config.Secret, change the secret with
// Config.AlsoTrust instead.
//
// The errors wrap [ErrSecretChange], and also [ErrNoQuorum] or the cause of ctx where that is the reason.
func (n *Node) ChangeSecret(ctx context.Context, opts ...ChangeSecretOptions) (SecretChanged, error) {
	observe.WarnExtraOptions(opts, n.warn)
	o := first(opts)
	record := n.core.Audit.BeginChange(ctx, "secret change", "")
	done, err := n.rekey.Run(ctx, rekey.Options{Without: o.Without, ByCode: o.ByCode, Progress: func(s rekey.Step) {
		if o.Progress != nil {
			o.Progress(SecretStep(s))
		}
	}})
	err = record(err)
	if err != nil {
		return SecretChanged{}, err
	}
	return SecretChanged{Fingerprint: done.Fingerprint, Machines: done.Machines, Without: done.Without, Apps: n.apps.NeedCertificates()}, nil
}

package rekey

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node/internal/pairing"
)

// With ChangeSecretOptions.ByCode, round 1 sends nothing over the cluster RPC. This machine learns the new secret
// first, and creates invitations. Each other machine accepts a code, and so gets both secrets over TLS that only
// the code authenticates. Rounds 2 and 3 carry no secret.

// codePollInterval applies while an operator types the code.
const codePollInterval = 200 * time.Millisecond

// A pendingInvitation is the invitation that a rotation waits for.
type pendingInvitation struct {
	invitation *pairing.Invitation // nil before the first invitation
	lacking    int                 // how many machines lacked the new secret when the invitation was made
	used       time.Time           // when the invitation was first seen as used
}

// awaitCode ensures that an invitation is open for the machines that lack the new secret.
func (r *rotation) awaitCode(ctx context.Context) error {
	lacking := r.names(func(m *machine) bool { return !r.isExcluded(m) && m.state.Secondary != r.secret.Fingerprint() })
	if r.code.invitation == nil || len(lacking) < r.code.lacking {
		return r.invite(ctx, lacking)
	}
	const again = "change the secret again, with a new code; all machines keep working together, and the old secret is still accepted"
	switch state, by, _ := r.code.invitation.State(); {
	case state == pairing.Open || state == pairing.Asking:
	case state != pairing.Used:
		return newError("secret-code", "the code for "+strings.Join(lacking, ", ")+" was not used", "its invitation is "+state, again)
	case r.code.used.IsZero():
		r.code.used = time.Now()
	case time.Since(r.code.used) > stepTimeout:
		// An unexpected machine has the new secret, so the change must not continue with that secret.
		return newError("secret-code", fmt.Sprintf("%q at %s has used the code", by.Name, by.Addr),
			"none of "+strings.Join(lacking, ", ")+" has received the new secret through that code", again)
	}
	wait.Sleep(ctx, codePollInterval)
	return nil
}

func (r *rotation) invite(ctx context.Context, lacking []string) error {
	i, err := r.node.Invite(ctx, nil)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrSecretChange, err)
	}
	r.code = pendingInvitation{invitation: i, lacking: len(lacking)}
	r.tries = max(r.tries, 1)
	s := Step{Round: 1, Text: "waiting for a code on " + strings.Join(lacking, " or "), Waiting: slices.Clone(lacking)}
	if own := r.node.Cluster(); own != nil {
		s.Code, s.Link = i.Code.Text(), i.Code.Link(own.Own.RPC)
	}
	r.reportProgress(s)
	return nil
}

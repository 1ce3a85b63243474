package command

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/quorate/quorate/node"
)

// The systemd unit passes the file defaultAlso to the daemon as a credential. So the file can be
// readable by root only, like the file of the main secret.
const (
	defaultAlso    = "/etc/peer/also.secret"
	alsoCredential = "also.secret"
)

// alsoText returns systemd's copy of the file that also_trust names, if there is such a copy.
func (s *settings) alsoText() (string, bool) {
	dir := os.Getenv("CREDENTIALS_DIRECTORY")
	if s.alsoFile != defaultAlso || dir == "" {
		return "", false
	}
	text, err := readConfig(filepath.Join(dir, alsoCredential))
	return string(text), err == nil && string(text) != noCredential
}

// alsoTrust returns the second secret, from the file that the key also_trust names.
func (s *settings) alsoTrust() node.Secret {
	if text, ok := s.alsoText(); ok {
		return node.SecretText(text)
	}
	if s.alsoFile == "" {
		return node.Secret{}
	}
	return node.SecretFile(s.alsoFile)
}

// checkAlsoTrust reads the file that also_trust names, and prints which secrets the node would use.
func (c *call) checkAlsoTrust(s *settings) error {
	if s.alsoFile == "" {
		return nil
	}
	also, err := s.AlsoTrust.Fingerprint()
	if errors.Is(err, fs.ErrNotExist) {
		return mend("also_trust names "+s.alsoFile+", which does not exist", "also_trust is set in "+s.origins["also_trust"],
			"put the second secret there; if the change of the secret is over, drop also_trust")
	}
	if err != nil {
		return s.explain(err)
	}
	shows, err := s.Secret.Fingerprint()
	switch {
	case err != nil:
		return s.explain(err)
	case shows == also:
		c.note("also_trust holds the same secret as secret_file, %s, so this node trusts no second secret; in round 2 of a change, exchange the two files", shows)
	default:
		c.note("this node shows secret %s, and also trusts %s", shows, also)
	}
	return nil
}

// secretsDiffer reports whether a change of the secret is under way: a node trusts two secrets, or
// two nodes present different secrets.
func secretsDiffer(all []node.MemberStatus) bool {
	return slices.ContainsFunc(all, func(m node.MemberStatus) bool {
		return m.AlsoTrusts != "" || m.Shows != "" && slices.ContainsFunc(all, func(o node.MemberStatus) bool { return o.Shows != "" && o.Shows != m.Shows })
	})
}

// secretsTable shows each node's progress in a change of the secret, and what may be done next.
func secretsTable(all []node.MemberStatus) string {
	var b strings.Builder
	t := newTable(&b)
	fmt.Fprintln(t, "NAME\tSHOWS SECRET\tALSO TRUSTS")
	for _, m := range all {
		shows, also := m.Shows, orDash(m.AlsoTrusts)
		if shows == "" {
			shows, also = "not known", "not known"
		}
		fmt.Fprintf(t, "%s\t%s\t%s\n", called(m), shows, also)
	}
	t.Flush()
	return b.String() + secretsAdvice(all) + "\n" +
		"on paired machines, peer secret change does all steps; if it was interrupted, run it again\n"
}

// secretsAdvice says whether a round of the secret's change is complete, and what to do next. A
// node does not know which of its two secrets is the new one, so the advice covers both cases.
func secretsAdvice(all []node.MemberStatus) string {
	first, same := all[0], true
	var unknown []string
	for _, m := range all {
		if m.Shows == "" {
			unknown = append(unknown, called(m))
		}
		same = same && m.Shows == first.Shows && m.AlsoTrusts == first.AlsoTrusts
	}
	switch {
	case len(unknown) > 0:
		return "the secret is changing; before the next round see peer status on " + strings.Join(unknown, ", ")
	case same:
		return fmt.Sprintf("a round is complete: if %s is the new secret, exchange the two on each node; if it is the old one, drop also_trust", first.AlsoTrusts)
	}
	return "the secret is changing; begin the next round only when all rows are the same"
}

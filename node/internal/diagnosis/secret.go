package diagnosis

import (
	"cmp"
	"slices"
	"strings"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/gossip"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/problem"
)

// fillSecrets fills in which secrets each node uses. Other nodes announce theirs by gossip.
func (f Facts) fillSecrets(all []Member) {
	for i := range all {
		m := &all[i]
		if m.Self && f.Driver != nil && f.Keys != nil {
			m.Shows, m.AlsoTrusts = f.Keys.SecretFingerprint(), f.Keys.Secondary().SecretFingerprint()
		} else if at := slices.IndexFunc(f.Peers, func(p gossip.Peer) bool { return p.ID == m.ID }); at >= 0 {
			m.Shows, m.AlsoTrusts = f.Peers[at].Primary, f.Peers[at].Secondary
		}
	}
}

// addSecretMismatch adds the problem "other-secret" if members run with a secret that does not match this
// node's. The resulting problems, such as "no-quorum", stay in the list, since programs and alerts rely
// on their codes. Their advice is replaced by that of "other-secret", because starting the missing
// machines would not help.
func (f Facts) addSecretMismatch(ps []problem.Problem) []problem.Problem {
	if f.Driver == nil || f.Phase == Stopped {
		return ps
	}
	var names []string
	for _, m := range f.List {
		if n := f.node(m); n != nil && hasSecretMismatch(*n) {
			names = append(names, nameOf(m, n))
		}
	}
	isolated := !f.Running && !slices.ContainsFunc(f.Driver.Nodes, func(n bootstrap.NodeStatus) bool { return n.Responds })
	for _, n := range f.Driver.Nodes {
		if isolated && hasSecretMismatch(n) { // a node without a member knows the others from its state file
			names = append(names, cmp.Or(n.Name, n.ID))
		}
	}
	var outside []string // a machine that was declared lost is on no list, and may serve its old data
	for _, n := range f.Driver.Nodes {
		listed := slices.ContainsFunc(f.List, func(m embed.MemberInfo) bool { return m.Name == n.ID })
		if !isolated && !listed && hasSecretMismatch(n) && n.SecretMismatch.Older {
			outside = append(outside, nodeName(n))
		}
	}
	names = sortedUnique(append(names, outside...))
	if len(names) == 0 {
		return ps
	}
	has := func(code string) bool {
		return slices.ContainsFunc(ps, func(p problem.Problem) bool { return p.Code == code })
	}
	lostNoCluster := has("voters-missing") || (!isolated && !has("no-quorum"))
	if outside == nil && has("seed-other-secret") && lostNoCluster {
		return ps // "seed-other-secret" says the same, and this node has not lost a cluster
	}
	p := problem.Problem{
		Code: "other-secret",
		What: "this node has a different secret from " + strings.Join(names, ", "),
		Why:  "they are running, but one side does not accept the other's certificate; the secret may have changed while a machine was off",
		Do: "give the cluster's secret to the machine that lacks it, and restart it; " +
			"a paired machine needs a code instead: run peer invite on a machine that has the new secret, " +
			"then peer accept CODE on the one that lacks it, which keeps its data",
	}
	if outside != nil && len(f.Driver.State.TookOver) > 0 {
		p.Why += "; " + strings.Join(sortedUnique(outside), ", ") + " may have been declared lost, and may work as a second cluster with old data"
	}
	if f.Keys != nil {
		p.Why += "; this node shows secret " + f.Keys.SecretFingerprint()
	}
	if f.OwnTLS {
		p.What = "this node has certificates from a different CA than " + strings.Join(names, ", ")
		p.Why = "they are running, but one side does not accept the other's certificate"
		p.Do = "compare tls.ca_file, tls.server_name and tls.allowed_cns on these machines"
	}
	for i := range ps {
		if ps[i].Code == "no-quorum" || ps[i].Code == "members-silent" {
			ps[i].Do = p.Do
		}
	}
	return slices.Insert(ps, 0, p)
}

// hasSecretMismatch reports whether a node runs, and TLS with it fails because the two nodes have different CAs.
func hasSecretMismatch(n bootstrap.NodeStatus) bool {
	return !n.Responds && n.RPCFault == rules.FaultSecret
}

// SecretMismatches returns the names of the running nodes whose secret is newer than this node's, and of those
// whose secret is older.
func SecretMismatches(nodes []bootstrap.NodeStatus) (newer, older []string) {
	for _, x := range nodes {
		switch {
		case !hasSecretMismatch(x):
		case x.SecretMismatch.Newer:
			newer = append(newer, nodeName(x))
		case x.SecretMismatch.Older:
			older = append(older, nodeName(x))
		}
	}
	return sortedUnique(newer), sortedUnique(older)
}

func nodeName(x bootstrap.NodeStatus) string {
	return DisplayName(Member{ID: x.ID, Name: x.Name})
}

func sortedUnique(names []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(names)))
}

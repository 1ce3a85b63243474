package node

import (
	"cmp"
	"errors"
	"io/fs"
	"slices"
	"strings"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/gossip"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/pki"
)

// deriveKeys derives the keys from secret. The keys also trust Config.AlsoTrust. deriveKeys keeps them for
// gossip and Status.
func (n *Node) deriveKeys(secret pki.Secret) (*pki.Keys, error) {
	keys, err := pki.Derive(secret, n.clusterName())
	if err != nil {
		return nil, err
	}
	also, err := n.config().AlsoTrust.load()
	if p := (*Error)(nil); errors.As(err, &p) {
		p.What = "AlsoTrust: " + p.What
		if errors.Is(err, fs.ErrNotExist) {
			p.Do = "put the second secret there; if the change of the secret is over, drop AlsoTrust"
		}
	}
	if err != nil {
		return nil, err
	}
	if keys, err = keys.AlsoTrusting(also); err != nil {
		return nil, err
	}
	n.identity.secrets.Store(keys)
	return keys, nil
}

// gossipSecrets returns what gossip needs to know about the secrets, in addition to the gossip key.
func (n *Node) gossipSecrets() gossip.Secrets {
	keys := n.identity.secrets.Load()
	s := gossip.Secrets{Shows: keys.SecretFingerprint()}
	if also := keys.Also(); also != nil {
		key := also.GossipKey()
		s.AlsoTrusts, s.AlsoKey = also.SecretFingerprint(), key[:]
	}
	return s
}

// tellSecrets fills in which secrets each node uses. Other nodes announce theirs by gossip.
func (f facts) tellSecrets(all []MemberStatus) {
	for i := range all {
		m := &all[i]
		if m.Self && f.driver != nil && f.keys != nil {
			m.Shows, m.AlsoTrusts = f.keys.SecretFingerprint(), f.keys.Also().SecretFingerprint()
		} else if at := slices.IndexFunc(f.peers, func(p gossip.Peer) bool { return p.ID == m.ID }); at >= 0 {
			m.Shows, m.AlsoTrusts = f.peers[at].Shows, f.peers[at].AlsoTrusts
		}
	}
}

// otherSecret adds the problem "other-secret" if members run with a secret that does not match this
// node's. The resulting problems, such as "no-quorum", stay in the list, since programs and alerts rely
// on their codes. Their advice is replaced by that of "other-secret", because starting the missing
// machines would not help.
func (f facts) otherSecret(ps []Problem) []Problem {
	if f.driver == nil || f.phase == Stopped {
		return ps
	}
	var names []string
	for _, m := range f.list {
		if n := f.node(m); n != nil && refusesSecret(*n) {
			names = append(names, nameOf(m, n))
		}
	}
	cutOff := !f.running && !slices.ContainsFunc(f.driver.Nodes, func(n bootstrap.NodeStatus) bool { return n.RPC })
	for _, n := range f.driver.Nodes {
		if cutOff && refusesSecret(n) { // a node without a member knows the others from its state file
			names = append(names, cmp.Or(n.Name, n.ID))
		}
	}
	if len(names) == 0 {
		return ps
	}
	slices.Sort(names)
	has := func(code string) bool { return slices.ContainsFunc(ps, func(p Problem) bool { return p.Code == code }) }
	if has("seed-other-secret") && (has("voters-missing") || !cutOff && !has("no-quorum")) {
		return ps // "seed-other-secret" says the same, and this node has not lost a cluster
	}
	p := Problem{Code: "other-secret", What: "this node has a different secret from " + strings.Join(names, ", "),
		Why: "they run, but one side does not accept the other's certificate; the secret may have changed while a machine was off",
		Do:  "give the cluster's secret to the machine that lacks it, and restart it; a paired machine needs a code instead: run peer invite on another machine, then run peer accept on the paired one, which keeps its data"}
	if f.keys != nil {
		p.Why += "; this node shows secret " + f.keys.SecretFingerprint()
	}
	if f.ownTLS {
		p.What = "this node has certificates from a different CA than " + strings.Join(names, ", ")
		p.Why, p.Do = "they run, but one side does not accept the other's certificate", "compare tls.ca_file, tls.server_name and tls.allowed_cns on these machines"
	}
	for i := range ps {
		if ps[i].Code == "no-quorum" || ps[i].Code == "members-silent" {
			ps[i].Do = p.Do
		}
	}
	return slices.Insert(ps, 0, p)
}

// refusesSecret reports whether a node runs, and TLS with it fails because the two nodes have different CAs.
func refusesSecret(n bootstrap.NodeStatus) bool { return !n.RPC && n.RPCFault == rules.FaultSecret }

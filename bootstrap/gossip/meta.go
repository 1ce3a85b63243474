package gossip

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"regexp"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/quorate/quorate/bootstrap/rules"
)

// MetaFormat is the format version of the meta: the metadata that a node publishes about itself by gossip.
const MetaFormat = 1

// A Peer is a node as gossip shows it. Gossip is a hint: it supplies addresses to ask, and no decision relies on it.
// Any holder of the gossip key can claim anything, and a restarted node's old data stays for a while.
type Peer struct {
	ID      string // node ID
	Name    string // for display; cut to 64 bytes
	Boot    string // boot ID of its process; changes with each start
	Phase   string // such as "waiting", "pledged", "started", "member" or "blocked"
	Member  string // the first 16 digits of its roster's hash once it is a member, else empty
	Version string // of the program
	Quorate string // the version of this library; 1.5 sends none
	Gossip  netip.AddrPort
	RPC     netip.AddrPort
	Raft    netip.AddrPort

	// The fingerprints of its secrets; see [Secrets].
	Primary, Secondary string

	Problems string // a digest of its current problems

	Alive   bool      // gossip reaches it, by UDP or TCP
	Foreign bool      // a member of another cluster with our name and secret; gossip keeps it out
	Goodbye bool      // it has no data, and has announced a graceful shutdown
	Since   time.Time // when Alive last changed
	UDP     time.Time // its last direct answer by UDP; zero if none. If a live peer sends none for 15 s, UDP is blocked
}

var (
	errMeta         = errors.New("invalid gossip metadata")
	errOtherCluster = errors.New("of another cluster")
)

// meta is the JSON of a node's gossip meta. The names are short, since memberlist panics if a meta exceeds 512 bytes. A
// build ignores unknown fields and accepts a higher format, so later builds can add fields.
type meta struct {
	Format    int            `json:"f"`
	Cluster   string         `json:"c"`
	Name      string         `json:"n,omitempty"`
	Boot      string         `json:"b"`
	Phase     string         `json:"p,omitempty"`
	Member    string         `json:"m,omitempty"`
	Version   string         `json:"v,omitempty"`
	Quorate   string         `json:"l,omitempty"`
	RPC       netip.AddrPort `json:"r"`
	Raft      netip.AddrPort `json:"t"`
	Primary   string         `json:"s,omitempty"`
	Secondary string         `json:"a,omitempty"`
	Problems  string         `json:"q,omitempty"`
}

// The longest texts in a meta, in bytes.
const (
	NameMax     = 64
	maxShortLen = 32 // phase, version, boot
	HashLen     = 16 // hexadecimal digits of a shortened hash
)

// clusterHash identifies a cluster in gossip without revealing its name.
func clusterHash(cluster string) string {
	h := sha256.Sum256([]byte("quorate/v1/gossip\x00" + cluster))
	return hex.EncodeToString(h[:8])
}

// encodeMeta never exceeds memberlist's limit. Fields that are only for display are cut or left out.
func encodeMeta(cluster string, p Peer) []byte {
	m := meta{
		Format:    MetaFormat,
		Cluster:   clusterHash(cluster),
		Name:      rules.Tidy(p.Name, NameMax),
		Boot:      rules.Tidy(p.Boot, maxShortLen),
		Phase:     rules.Tidy(p.Phase, maxShortLen),
		Member:    rules.Tidy(p.Member, HashLen),
		Version:   rules.Tidy(p.Version, maxShortLen),
		Quorate:   rules.Tidy(p.Quorate, maxShortLen),
		RPC:       p.RPC,
		Raft:      p.Raft,
		Primary:   fingerprint(p.Primary),
		Secondary: fingerprint(p.Secondary),
		Problems:  rules.Tidy(p.Problems, HashLen),
	}
	for _, drop := range []func(){func() { m.Name = "" }, func() { m.Version, m.Quorate, m.Phase = "", "", "" }, func() { m.Boot, m.Member = "", "" }} {
		if b, err := json.Marshal(m); err == nil && len(b) <= memberlist.MetaMaxSize {
			return b
		}
		drop()
	}
	b, err := json.Marshal(m)
	if err != nil { // only if an AddrPort cannot be encoded as text, which never happens
		return nil
	}
	return b
}

// decodeMeta reads the meta of a node of that cluster. The error wraps errMeta or errOtherCluster. The result is safe
// to show: lengths are bounded and nothing is unprintable.
func decodeMeta(cluster, id string, gossip netip.AddrPort, b []byte) (Peer, error) {
	if len(b) > memberlist.MetaMaxSize {
		return Peer{}, fmt.Errorf("%w: it has %d bytes", errMeta, len(b))
	}
	var m meta
	if err := json.Unmarshal(b, &m); err != nil {
		return Peer{}, fmt.Errorf("%w: %w", errMeta, err)
	}
	switch {
	case m.Format < 1:
		return Peer{}, fmt.Errorf("%w: it has no format number", errMeta)
	case m.Cluster != clusterHash(cluster):
		return Peer{}, errOtherCluster
	case !rules.ValidID(id):
		return Peer{}, fmt.Errorf("%w: %q is not a node ID", errMeta, id)
	case !rules.Reachable(gossip) || !rules.Reachable(m.RPC) || !rules.Reachable(m.Raft):
		return Peer{}, fmt.Errorf("%w: its addresses %s, %s, %s cannot be reached", errMeta, gossip, m.RPC, m.Raft)
	case m.Member != "" && !shortHash.MatchString(m.Member):
		return Peer{}, fmt.Errorf("%w: its roster is %q", errMeta, m.Member)
	}
	return Peer{
		ID:        id,
		Name:      rules.Tidy(m.Name, NameMax),
		Boot:      rules.Tidy(m.Boot, maxShortLen),
		Phase:     rules.Tidy(m.Phase, maxShortLen),
		Member:    m.Member,
		Version:   rules.Tidy(m.Version, maxShortLen),
		Quorate:   rules.Tidy(m.Quorate, maxShortLen),
		Gossip:    unmap(gossip),
		RPC:       unmap(m.RPC),
		Raft:      unmap(m.Raft),
		Primary:   fingerprint(m.Primary),
		Secondary: fingerprint(m.Secondary),
		Problems:  rules.Tidy(m.Problems, HashLen),
	}, nil
}

var shortHash = regexp.MustCompile(`^[0-9a-f]{16}$`)

var fingerprintPattern = regexp.MustCompile(`^[0-9a-f]{8}$`)

// fingerprint returns text if it is the fingerprint of a secret, else "".
func fingerprint(text string) string {
	if fingerprintPattern.MatchString(text) {
		return text
	}
	return ""
}

func unmap(a netip.AddrPort) netip.AddrPort {
	return netip.AddrPortFrom(a.Addr().Unmap(), a.Port())
}

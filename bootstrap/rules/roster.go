package rules

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// MaxVoters is the largest number of voters of a cluster. More voters would slow
// down every write, and seven already survive three failures.
const MaxVoters = 7

// ErrRoster is wrapped by the errors about an invalid roster.
var ErrRoster = errors.New("bootstrap: not a roster")

// A Hash is a SHA-256 hash. The zero value means "no hash", and its text form is empty.
type Hash [sha256.Size]byte

// String returns the hash as 64 hexadecimal digits, or "" for the zero Hash.
func (h Hash) String() string {
	if h == (Hash{}) {
		return ""
	}
	return hex.EncodeToString(h[:])
}

// Short returns the first 8 digits, for display.
func (h Hash) Short() string {
	if h == (Hash{}) {
		return ""
	}
	return hex.EncodeToString(h[:4])
}

// MarshalText returns the text of String.
func (h Hash) MarshalText() ([]byte, error) { return []byte(h.String()), nil }

// UnmarshalText reads the text of String.
func (h *Hash) UnmarshalText(b []byte) error {
	if len(b) == 0 {
		*h = Hash{}
		return nil
	}
	if len(b) != 2*len(h) {
		return fmt.Errorf("read hash: %d characters, want %d", len(b), 2*len(h))
	}
	if _, err := hex.Decode(h[:], b); err != nil {
		return fmt.Errorf("read hash: %w", err)
	}
	return nil
}

// A Founder is one of the proposed first voters of a new cluster; see [Roster]. It holds the node's ID and addresses.
// It has no raft ID, because no etcd member exists yet.
type Founder struct {
	ID      string         `json:"id"` // node ID
	Gossip  netip.AddrPort `json:"gossip"`
	RPC     netip.AddrPort `json:"rpc"`
	PeerURL string         `json:"peer_url"` // the raft peer URL of its future member
}

// A Roster is a proposed list of the first voters of a cluster. A roster is never modified after it was hashed.
type Roster struct {
	Cluster string // the cluster's name
	Voters  int    // how many founders there are, 1 to MaxVoters
	// Seeds is the hash of the join list; see HashSeeds.
	Seeds Hash
	// Attempt numbers the proposals, from 1. A node that proposes a roster picks a higher number than any it has seen.
	Attempt  int
	Founders []Founder // by ascending ID
}

// NewRoster returns the roster of these founders, in their canonical order.
func NewRoster(cluster string, seeds Hash, attempt int, founders ...Founder) Roster {
	f := slices.Clone(founders)
	slices.SortFunc(f, func(a, b Founder) int { return cmp.Compare(a.ID, b.ID) })
	return Roster{Cluster: cluster, Voters: len(f), Seeds: seeds, Attempt: attempt, Founders: f}
}

// Quorum returns the size of the smallest majority of n voters.
func Quorum(n int) int { return n/2 + 1 }

// AbortQuorum returns how many of a roster's n founders must abort it before a pledge is released. The rest are then
// too few for a quorum, so the roster can never become a cluster.
//
// It implements the rule "quorum of aborts".
func AbortQuorum(n int) int { return n - Quorum(n) + 1 }

// Hash returns the roster's identity: a SHA-256 over all of its fields, with a length prefix for each text. Hashes are
// stored and compared between builds, so this encoding must never change. A new encoding would need a new version
// string at its start.
func (r Roster) Hash() Hash {
	e := make(encoder, 0, 1024).text("quorate roster v1").text(r.Cluster).number(uint64(r.Voters)).text(string(r.Seeds[:])).
		number(uint64(r.Attempt)).number(uint64(len(r.Founders)))
	for i := range r.Founders {
		f := &r.Founders[i]
		e = e.text(f.ID).addr(f.Gossip).addr(f.RPC).text(f.PeerURL)
	}
	return sha256.Sum256(e)
}

// Token returns etcd's initial cluster token, which contains the roster's hash. etcd derives its member and cluster IDs
// from the token. So clusters formed from different rosters can never talk to each other.
//
// It implements the rule "token".
func (r Roster) Token() string { return "quorate/v1/" + r.Cluster + "/" + r.Hash().String() }

// InitialCluster returns etcd's initial cluster: a map from each member's name to its peer URL. A member's name is its
// node ID.
func (r Roster) InitialCluster() map[string]string {
	m := make(map[string]string, len(r.Founders))
	for _, f := range r.Founders {
		m[f.ID] = f.PeerURL
	}
	return m
}

// Founder returns the founder with that node ID.
func (r Roster) Founder(id string) (Founder, bool) {
	for _, f := range r.Founders {
		if f.ID == id {
			return f, true
		}
	}
	return Founder{}, false
}

// Equal reports whether two rosters are the same. It is faster than comparing their hashes.
func (r Roster) Equal(o Roster) bool {
	return r.Cluster == o.Cluster && r.Voters == o.Voters && r.Seeds == o.Seeds && r.Attempt == o.Attempt && slices.Equal(r.Founders, o.Founders)
}

// Check returns an error that wraps ErrRoster if the roster is invalid: a count
// is wrong, or founders are out of order, duplicated or incomplete.
func (r Roster) Check() error {
	switch {
	case r.Cluster == "" || len(r.Cluster) > 63:
		return fmt.Errorf("%w: its cluster name has %d bytes", ErrRoster, len(r.Cluster))
	case r.Voters < 1 || r.Voters > MaxVoters:
		return fmt.Errorf("%w: %d voters", ErrRoster, r.Voters)
	case len(r.Founders) != r.Voters:
		return fmt.Errorf("%w: %d founders for %d voters", ErrRoster, len(r.Founders), r.Voters)
	case r.Attempt < 1:
		return fmt.Errorf("%w: attempt %d", ErrRoster, r.Attempt)
	}
	for i, f := range r.Founders {
		if err := f.validate(); err != nil {
			return err
		}
		if r.Voters > 1 && (!f.Gossip.IsValid() || !f.RPC.IsValid()) {
			return fmt.Errorf("%w: founder %s has no address", ErrRoster, f.ID)
		}
		for _, g := range r.Founders[:i] {
			switch {
			case g.ID >= f.ID:
				return fmt.Errorf("%w: founders %s and %s are out of order", ErrRoster, g.ID, f.ID)
			case g.PeerURL == f.PeerURL, g.Gossip == f.Gossip, g.RPC == f.RPC:
				return fmt.Errorf("%w: founders %s and %s share an address", ErrRoster, g.ID, f.ID)
			}
		}
	}
	return nil
}

func (f Founder) validate() error {
	switch {
	case !idPattern.MatchString(f.ID):
		return fmt.Errorf("%w: founder ID %.32q", ErrRoster, f.ID)
	case f.PeerURL == "" || len(f.PeerURL) > 255:
		return fmt.Errorf("%w: peer URL %.32q of founder %s", ErrRoster, f.PeerURL, f.ID)
	}
	return nil
}

// HashSeeds returns the hash of a join list, given in canonical form as in [Own].Join and in any order. Nodes form a
// cluster together only if their hashes are equal.
func HashSeeds(seeds []string) Hash {
	l := slices.Compact(slices.Sorted(slices.Values(seeds)))
	return sha256.Sum256(make(encoder, 0, 256).text("quorate seeds v1").text(strings.Join(l, "\n")))
}

// addrText returns the address as text, or "" if the address is not valid.
func addrText(a netip.AddrPort) string {
	if !a.IsValid() {
		return ""
	}
	return a.String()
}

// encoder writes fields one after the other, so that no two different lists of fields give the same bytes.
type encoder []byte

func (e encoder) number(n uint64) encoder { return binary.BigEndian.AppendUint64(e, n) }

func (e encoder) text(s string) encoder { return append(e.number(uint64(len(s))), s...) }

func (e encoder) addr(a netip.AddrPort) encoder {
	at := len(e)
	e = e.number(0)
	if a.IsValid() {
		e = a.AppendTo(e)
	}
	binary.BigEndian.PutUint64(e[at:], uint64(len(e)-at-8))
	return e
}

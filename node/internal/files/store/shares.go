package store

import (
	"cmp"
	"encoding/binary"
	"slices"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/internal/rendezvous"
)

const (
	maxPeers  = 30 // the most peers that a machine fetches from
	mostWhole = 10 // the most of those peers that have the whole version, if there are enough others
	batchSize = 8 * partSize

	// lag is how long a peer may send nothing before its parts are requested from another peer.
	lag = time.Second
)

// A Peer is another machine that has a version, or is getting it.
type Peer struct {
	ID, Addr string
	Whole    bool
}

// choose returns the peers that self fetches from, those with the whole version first. Each machine
// chooses a different set, so that no peer is asked by all. salt changes the choice, for a retry.
func choose(self string, salt uint64, all []Peer) []Peer {
	own := rendezvous.Hash(self) + salt
	all = slices.Clone(all)
	slices.SortFunc(all, func(a, b Peer) int {
		return cmp.Compare(rendezvous.Weight(own, rendezvous.Hash(a.ID)), rendezvous.Weight(own, rendezvous.Hash(b.ID)))
	})
	var whole, others []Peer
	for _, p := range all {
		if p.Whole {
			whole = append(whole, p)
		} else {
			others = append(others, p)
		}
	}
	whole = whole[:min(len(whole), max(mostWhole, maxPeers-len(others)))]
	return append(whole, others[:min(len(others), maxPeers-len(whole))]...)
}

// A wanted is a part that is missing.
type wanted struct {
	hash      hash
	size      int
	positions []position
	asked     *link // the peer that was asked most recently; nil once it has answered
	done      bool  // the part has arrived, though it may not be written yet
}

// A link is what a fetch knows of one peer.
type link struct {
	Peer
	busy  bool         // a goroutine is requesting parts from the peer
	after time.Time    // the peer is not asked before this time
	heard atomic.Int64 // when data last came from it, as time since the fetch began
}

// shares decides which peer is asked for which part. The parts are divided into shares, one for each
// fetching machine. Each machine fetches its share from a peer with the whole version, and the other
// machines fetch that share from it. So the source sends each part about once. Each machine computes the
// shares from hashes, without a coordinator.
type shares struct {
	self   string
	began  time.Time
	all    []*wanted
	links  map[string]*link     // the chosen peers
	owners []string             // the chosen peers that are fetching too, and so own a share
	queues map[string][]*wanted // by owner, "" for this machine; in the order of the list
	source bool                 // a chosen peer has the whole version
}

func (s *shares) late(l *link) bool {
	return time.Since(s.began)-time.Duration(l.heard.Load()) > lag
}

func (s *shares) hear(l *link) { l.heard.Store(int64(time.Since(s.began))) }

// update replaces the set of chosen peers.
func (s *shares) update(peers []Peer) {
	links := map[string]*link{}
	var owners []string
	s.source = false
	for _, p := range peers {
		l := s.links[p.ID]
		if l == nil || l.Addr != p.Addr {
			l = &link{Peer: p}
			s.hear(l)
		}
		l.Whole, links[p.ID] = p.Whole, l
		s.source = s.source || p.Whole
		if !p.Whole {
			owners = append(owners, p.ID)
		}
	}
	slices.Sort(owners)
	if !s.source {
		owners = nil // without a source there are no shares, but any peer may have a missing part
	}
	s.links = links
	if s.queues == nil || !slices.Equal(owners, s.owners) {
		s.owners = owners
		s.divide()
	}
}

func (s *shares) divide() {
	s.all = slices.DeleteFunc(s.all, func(w *wanted) bool { return w.done })
	s.queues = map[string][]*wanted{}
	own, hashes := rendezvous.Hash(s.self), make([]uint64, len(s.owners))
	for i, id := range s.owners {
		hashes[i] = rendezvous.Hash(id)
	}
	for _, w := range s.all {
		key := binary.BigEndian.Uint64(w.hash[:])
		owner, best := "", rendezvous.Weight(key, own)
		for i, h := range hashes {
			if x := rendezvous.Weight(key, h); x > best {
				owner, best = s.owners[i], x
			}
		}
		s.queues[owner] = append(s.queues[owner], w)
	}
}

// next returns the parts to request from l, and marks them as requested.
func (s *shares) next(l *link) (batch []*wanted) {
	if s.links[l.ID] != l {
		return nil
	}
	from := []string{l.ID}
	if l.Whole || !s.source {
		from = []string{""}
		for _, id := range s.owners {
			if s.late(s.links[id]) {
				from = append(from, id)
			}
		}
	}
	size := 0
	for _, owner := range from {
		q := s.queues[owner]
		for len(q) > 0 && q[0].done {
			q = q[1:]
		}
		s.queues[owner] = q
		for _, w := range q {
			if w.done || (w.asked != nil && !(l.Whole && s.late(w.asked))) {
				continue
			}
			w.asked, batch, size = l, append(batch, w), size+w.size
			if len(batch) == maxBatch || size >= batchSize {
				return batch
			}
		}
	}
	return batch
}

// answered frees the parts that l has not sent, so they can be requested again. If no peer has the whole
// version, they move to the end of the queue, since l may have later parts.
func (s *shares) answered(l *link, batch []*wanted) {
	for _, w := range batch {
		if w.asked == l {
			w.asked = nil
		}
	}
	if q := s.queues[""]; !s.source && len(q) > len(batch) {
		s.queues[""] = append(q[len(batch):], q[:len(batch)]...)
	}
}

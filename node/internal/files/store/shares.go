package store

import (
	"cmp"
	"encoding/binary"
	"hash/fnv"
	"slices"
	"sync/atomic"
	"time"
)

const (
	maxPeers  = 30 // that a machine fetches from
	mostWhole = 10 // of them with the whole version, if there are enough others
	batchSize = 8 * partSize

	// lag is how long a machine may send nothing before its parts are taken elsewhere.
	lag = time.Second
)

// A Peer is another machine that has a version, or is getting it.
type Peer struct {
	ID, Addr string
	Whole    bool
}

func hashOf(id string) uint64 {
	h := fnv.New64a()
	h.Write([]byte(id))
	return h.Sum64()
}

// weight says how well two hashes suit each other. Machines of different versions agree on shares by it,
// so it must stay as it is.
func weight(a, b uint64) uint64 {
	x := a ^ b
	x = (x ^ x>>33) * 0xff51afd7ed558ccd
	x = (x ^ x>>33) * 0xc4ceb9fe1a85ec53
	return x ^ x>>33
}

// choose returns the peers that self fetches from, the whole ones first. Each machine chooses others, so
// that none is asked by all. salt changes the choice, for a try after one that failed.
func choose(self string, salt uint64, all []Peer) []Peer {
	own := hashOf(self) + salt
	all = slices.Clone(all)
	slices.SortFunc(all, func(a, b Peer) int { return cmp.Compare(weight(own, hashOf(a.ID)), weight(own, hashOf(b.ID))) })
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
	hash   hash
	size   int
	places []place
	asked  *link // the last peer that was asked, until it has answered
	done   bool  // it has come, though it may not be written yet
}

// A link is what a fetch knows of one peer.
type link struct {
	Peer
	busy  bool         // a goroutine asks it
	after time.Time    // it is not asked before
	heard atomic.Int64 // when data last came from it, as time since the fetch began
}

// shares decides which peer is asked for which part. Of the machines that fetch, each brings one share
// from a whole one, and the others take it there. So the source sends each part about once. The share
// follows from hashes, and nobody plans it.
type shares struct {
	self   string
	began  time.Time
	all    []*wanted
	links  map[string]*link     // the chosen peers
	owners []string             // those of them that fetch too
	queues map[string][]*wanted // by owner, "" for this machine; in the order of the list
	source bool                 // a chosen peer is whole
}

func (s *shares) late(l *link) bool {
	return time.Since(s.began)-time.Duration(l.heard.Load()) > lag
}

func (s *shares) hear(l *link) { l.heard.Store(int64(time.Since(s.began))) }

// update takes the peers that are chosen now.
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
		if s.source = s.source || p.Whole; !p.Whole {
			owners = append(owners, p.ID)
		}
	}
	if slices.Sort(owners); !s.source {
		owners = nil // nobody can bring a share, but each may have what another lacks
	}
	if s.links = links; s.queues == nil || !slices.Equal(owners, s.owners) {
		s.owners = owners
		s.divide()
	}
}

func (s *shares) divide() {
	s.all = slices.DeleteFunc(s.all, func(w *wanted) bool { return w.done })
	s.queues = map[string][]*wanted{}
	own, hashes := hashOf(s.self), make([]uint64, len(s.owners))
	for i, id := range s.owners {
		hashes[i] = hashOf(id)
	}
	for _, w := range s.all {
		key := binary.BigEndian.Uint64(w.hash[:])
		owner, best := "", weight(key, own)
		for i, h := range hashes {
			if x := weight(key, h); x > best {
				owner, best = s.owners[i], x
			}
		}
		s.queues[owner] = append(s.queues[owner], w)
	}
}

// next returns what to ask l for, and notes that it is asked.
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
			if w.done || w.asked != nil && !(l.Whole && s.late(w.asked)) {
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

// answered frees the parts that l has not sent. Without a source they go to the end of the queue, since
// this peer may have later ones.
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

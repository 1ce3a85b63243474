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
	maxPeers         = 30 // that one machine fetches from
	maxCompletePeers = 10 // exceeded only if there are too few other peers
	batchSize        = 8 * partSize

	// lagTimeout is how long a peer may send nothing before its parts are requested from another peer.
	lagTimeout = time.Second
)

// A Peer is another machine that has a version, or is getting it.
type Peer struct {
	ID, Addr string
	Complete bool
}

// choosePeers returns the peers that self fetches from, those with the complete version first. Each machine chooses a
// different set, to spread the load. salt changes the choice for a retry.
func choosePeers(self string, salt uint64, all []Peer) []Peer {
	own := rendezvous.Hash(self) + salt
	all = slices.Clone(all)
	slices.SortFunc(all, func(a, b Peer) int {
		return cmp.Compare(rendezvous.Weight(own, rendezvous.Hash(a.ID)), rendezvous.Weight(own, rendezvous.Hash(b.ID)))
	})
	var complete, others []Peer
	for _, p := range all {
		if p.Complete {
			complete = append(complete, p)
		} else {
			others = append(others, p)
		}
	}
	complete = complete[:min(len(complete), max(maxCompletePeers, maxPeers-len(others)))]
	return append(complete, others[:min(len(others), maxPeers-len(complete))]...)
}

type missingPart struct {
	hash          hash
	size          int
	positions     []position
	requestedFrom *peerState // the peer of the latest request; nil once it has responded
	done          bool       // the part has arrived, though it may not be written yet
}

type peerState struct {
	Peer
	busy       bool         // a goroutine is requesting parts from the peer
	notBefore  time.Time    // earliest time of the next request
	lastActive atomic.Int64 // when data last came from it, as time since the fetch began
}

// A scheduler decides which part is requested from which peer. The parts are divided into shares, one for each
// fetching machine. Each machine fetches its share from a peer with the complete version, and the others fetch that
// share from it, so the source sends each part about once. Rendezvous hashing assigns the shares without a coordinator.
type scheduler struct {
	self      string
	start     time.Time
	all       []*missingPart
	peers     map[string]*peerState     // the chosen peers
	owners    []string                  // the chosen peers that are fetching too, and so own a share
	queues    map[string][]*missingPart // by owner, "" for this machine; in the order of the list
	hasSource bool                      // a chosen peer has the complete version
}

func (s *scheduler) isLagging(p *peerState) bool {
	return time.Since(s.start)-time.Duration(p.lastActive.Load()) > lagTimeout
}

func (s *scheduler) markActive(p *peerState) { p.lastActive.Store(int64(time.Since(s.start))) }

func (s *scheduler) setPeers(peers []Peer) {
	states := map[string]*peerState{}
	var owners []string
	s.hasSource = false
	for _, p := range peers {
		state := s.peers[p.ID]
		if state == nil || state.Addr != p.Addr {
			state = &peerState{Peer: p}
			s.markActive(state)
		}
		state.Complete, states[p.ID] = p.Complete, state
		s.hasSource = s.hasSource || p.Complete
		if !p.Complete {
			owners = append(owners, p.ID)
		}
	}
	slices.Sort(owners)
	if !s.hasSource {
		owners = nil // without a source there are no shares, but any peer may have a missing part
	}
	s.peers = states
	if s.queues == nil || !slices.Equal(owners, s.owners) {
		s.owners = owners
		s.assignParts()
	}
}

func (s *scheduler) assignParts() {
	s.all = slices.DeleteFunc(s.all, func(w *missingPart) bool { return w.done })
	s.queues = map[string][]*missingPart{}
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

// nextBatch returns the parts to request from p, and marks them as requested.
func (s *scheduler) nextBatch(p *peerState) (batch []*missingPart) {
	if s.peers[p.ID] != p {
		return nil
	}
	from := []string{p.ID}
	if p.Complete || !s.hasSource {
		from = []string{""}
		for _, id := range s.owners {
			if s.isLagging(s.peers[id]) {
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
			if w.done || (w.requestedFrom != nil && !(p.Complete && s.isLagging(w.requestedFrom))) {
				continue
			}
			w.requestedFrom = p
			batch = append(batch, w)
			size += w.size
			if len(batch) == maxBatch || size >= batchSize {
				return batch
			}
		}
	}
	return batch
}

// finishBatch releases the parts that p has not sent, so they can be requested again. If no peer has the complete
// version, they move to the end of the queue, since p may have later parts.
func (s *scheduler) finishBatch(p *peerState, batch []*missingPart) {
	for _, w := range batch {
		if w.requestedFrom == p {
			w.requestedFrom = nil
		}
	}
	if q := s.queues[""]; !s.hasSource && len(q) > len(batch) {
		s.queues[""] = append(q[len(batch):], q[:len(batch)]...)
	}
}

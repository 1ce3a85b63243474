package recipes

import "github.com/quorate/quorate/internal/rendezvous"

// Assign returns the instance that is responsible for the key, from the local copy. It chooses
// among all instances that are not NotServing, whatever their zone and address. Every process that
// sees the same instances gets the same answer. If one of n comes or goes, about one key in n
// moves. The error wraps ErrNoInstance if there is none.
//
// For a moment after a change two instances can both believe that a key is theirs. Where work on
// a key must not overlap, or goes on for long, use [Registration.RunAssigned]. Assign takes a time
// in proportion to the number of instances. It sees only one key, so it ignores
// Instance.EvenShares.
func (s *Service) Assign(key string) (Instance, error) {
	now := s.copy.Look()
	if r := now.Data.assign(key); r != nil {
		return r.Instance, nil
	}
	return Instance{}, s.nobody(now)
}

// assign returns the instance that is responsible for the key; nil if there is nobody.
func (s shown) assign(key string) (best *record) {
	k, most := rendezvous.Hash(key), uint64(0)
	for _, r := range s.records {
		if r.NotServing {
			continue
		}
		if w := rendezvous.Weight(k, rendezvous.Hash(r.ID)); best == nil || w > most {
			best, most = r, w
		}
	}
	return best
}

// shares returns the ID of the responsible instance for each key. The keys must be different.
func (s shown) shares(keys []string) []string {
	to := make([]string, len(keys))
	ids, weights, even := []string{}, []int{}, true
	for _, r := range s.records {
		if !r.NotServing {
			ids, weights, even = append(ids, r.ID), append(weights, r.Weight), even && r.EvenShares
		}
	}
	if len(ids) == 0 {
		return to
	}
	if !even { // an older instance knows only this rule, and by two rules a key could be nobody's
		for i, key := range keys {
			to[i] = s.assign(key).ID
		}
		return to
	}
	hashes := func(texts []string) []uint64 {
		all := make([]uint64, len(texts))
		for i, text := range texts {
			all[i] = rendezvous.Hash(text)
		}
		return all
	}
	who := hashes(ids)
	for i, at := range rendezvous.Even(hashes(keys), who, rendezvous.Room(len(keys), who, weights)) {
		if at < 0 { // two hashes are the same
			to[i] = s.assign(keys[i]).ID
			continue
		}
		to[i] = ids[at]
	}
	return to
}

// A worker has the fields of an instance that decide its share of the keys.
type worker struct {
	id     string
	weight int
	even   bool
}

// workers returns the instances that share the keys.
func (s shown) workers() []worker {
	all := make([]worker, 0, len(s.records))
	for _, r := range s.records {
		if !r.NotServing {
			all = append(all, worker{r.ID, r.Weight, r.EvenShares})
		}
	}
	return all
}

package recipes

import (
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/quorate/quorate/recipes/internal/session"
)

// A matcher applies ServiceOptions.Match.
type matcher struct {
	text     string
	metadata map[string]string
	last     atomic.Pointer[matchedState]
}

// A matchedState is a state of the cache, and the part of it that matches.
type matchedState struct {
	whole, part *session.State[serviceSnapshot]
}

func newMatcher(text string) (*matcher, error) {
	m := &matcher{text: text, metadata: map[string]string{}}
	for pair := range strings.SplitSeq(text, ",") {
		field, value, ok := strings.Cut(pair, "=")
		field = strings.TrimSpace(field)
		_, repeated := m.metadata[field]
		otherOperator := strings.HasPrefix(value, "=") || strings.TrimRight(field, "!<>~") != field
		if !ok || field == "" || repeated || otherOperator {
			return nil, optionError("the match "+strconv.Quote(text), "it must be a list of FIELD=VALUE, with each field once",
				`write it like "canary=yes,version=2"`)
		}
		m.metadata[field] = strings.TrimSpace(value)
	}
	return m, nil
}

func (m *matcher) excludes(r *record) bool {
	for field, value := range m.metadata {
		if r.Metadata[field] != value {
			return true
		}
	}
	return false
}

// load returns the current state, as this handle sees it.
func (s *Service) load() *session.State[serviceSnapshot] { return s.narrow(s.cache.Load()) }

// narrow returns the state without the instances that ServiceOptions.Match excludes.
func (s *Service) narrow(whole *session.State[serviceSnapshot]) *session.State[serviceSnapshot] {
	if s.match == nil {
		return whole
	}
	if last := s.match.last.Load(); last != nil && last.whole == whole {
		return last.part
	}
	rs := slices.DeleteFunc(slices.Clone(whole.Data.records), s.match.excludes)
	part := &session.State[serviceSnapshot]{Fresh: whole.Fresh, Data: serviceSnapshot{records: rs, serving: groupOf(rs, "")}}
	if g := groupOf(rs, s.zone); len(g.records) > 0 {
		part.Data.zones = map[string]*pickGroup{s.zone: &g}
	}
	s.match.last.Store(&matchedState{whole, part})
	return part
}

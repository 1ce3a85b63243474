package api

import (
	"bytes"
	"context"
	"encoding/json"
	"strings"

	"github.com/quorate/quorate/recipes"
)

// ReportStaleness makes the stream report when the node loses and regains its quorum. It uses comments, since a client
// that expects one event type would mistake other events for data.
func (s *Stream) ReportStaleness(c *recipes.Client) { s.watchQuorum(c, func(bool) {}) }

// watchQuorum is like ReportStaleness, and also calls changed; at once if no quorum is confirmed now.
func (s *Stream) watchQuorum(c *recipes.Client, changed func(stale bool)) {
	stale := false
	report := func(m recipes.Majority) {
		if stale == (m.Err != nil) {
			return
		}
		stale = m.Err != nil
		if stale {
			s.write(": stale: " + strings.Join(strings.Fields(reasonOf(m.Err)), " ") + "\n\n")
		} else {
			s.write(": current\n\n")
		}
		changed(stale)
	}
	report(firstQuorumCheck(s.ctx, c))
	s.run(func(ctx context.Context) {
		for m := range c.WatchMajority(ctx) {
			report(m)
		}
	})
}

// firstQuorumCheck is c.Majority, but it gives a client that has just begun a moment for its first quorum check.
func firstQuorumCheck(ctx context.Context, c *recipes.Client) (m recipes.Majority) {
	ctx, cancel := context.WithTimeout(ctx, firstLineDelay)
	defer cancel()
	for m = range c.WatchMajority(ctx) {
		if !m.Proven.IsZero() {
			break
		}
	}
	return m
}

// markStale adds "stale":true to an object, or to each object of a list.
func markStale(state []byte) []byte {
	const mark = `"stale":true}`
	var all []json.RawMessage
	switch {
	case state[0] == '[' && json.Unmarshal(state, &all) == nil:
		each := make([][]byte, len(all))
		for i, one := range all {
			each[i] = markStale(one)
		}
		return append(append([]byte("["), bytes.Join(each, []byte(","))...), ']')
	case state[0] != '{' || len(state) == 2 || bytes.HasSuffix(state, []byte(mark)):
		return state
	}
	return append(bytes.Clone(state[:len(state)-1]), ","+mark...)
}

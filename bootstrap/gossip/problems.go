package gossip

// SetProblems changes the digest of its problems that this node publishes. The same digest again sends nothing.
func (g *Gossip) SetProblems(digest string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.self.Problems != digest {
		g.self.Problems = digest
		g.publish()
	}
}

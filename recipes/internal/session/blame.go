package session

// NoMajority returns the cause and the advice for a call that has heard of no majority.
func (e *Engine) NoMajority() (why, do string) {
	why = "no majority of the members answers"
	if e.Missing != nil {
		if m := e.Missing(); m != "" {
			why += "; missing: " + m
		}
	}
	return e.unlessOwnFault(why, "see who is missing: peer status")
}

// Slowness returns the cause and the advice for a call that has no answer while Slow holds.
func (e *Engine) Slowness() (why, do string) { return e.unlessOwnFault(SlowToAnswer, TryLater) }

// unlessOwnFault returns its arguments, which blame the cluster, unless the cause lies in this process.
func (e *Engine) unlessOwnFault(why, do string) (string, string) {
	if e.rests() != nil && !e.LostMajority() {
		return "this process rests, and takes no lease", "call Resume, or use another machine"
	}
	if e.OwnFault != nil {
		if own := e.OwnFault(); own != "" {
			return own, "see the cause on this machine: peer status"
		}
	}
	return why, do
}

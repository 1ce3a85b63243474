package inprocess

import "time"

// leaderlessElections is a number of election timeouts. After that many in a row
// without a leader, the watches that require a leader end. etcd's own server uses
// the same number for the streams of remote clients.
const leaderlessElections = 3

// supervise ends all watches when the watcher closes or the server stops. It ends
// the watches that require a leader when there has been no leader for
// leaderlessElections election timeouts. It counts election timeouts only while a
// watch requires a leader.
func (w *watcher) supervise() {
	defer close(w.supervised)
	ticker := time.NewTicker(w.election)
	ticker.Stop()
	defer ticker.Stop()
	ticking, leaderless := false, 0
	for {
		select {
		case <-w.closing:
			w.endAll(w.closingCause())
			return
		case <-w.server.StoppingNotify():
			w.endAll(causeStopped)
			return
		case <-w.life:
			w.endAll(causeStopped)
			return
		case <-w.require:
			if !ticking {
				ticking, leaderless = true, 0
				ticker.Reset(w.election)
			}
		case <-ticker.C:
			switch seen := w.leaderSeen(); {
			case w.leader() != 0:
				leaderless = 0
			case seen: // there was a leader since the last tick, but it is gone
				leaderless = 1
			default:
				leaderless++
			}
			if leaderless >= leaderlessElections {
				w.endRequiring()
			}
			if w.unrequired() {
				ticking = false
				ticker.Stop()
			}
		}
	}
}

// closingCause returns why the watcher is closed. A stopped server takes priority,
// because the server's stop also closes the client, and so the watcher.
func (w *watcher) closingCause() cause {
	select {
	case <-w.server.StoppingNotify():
		return causeStopped
	case <-w.life:
		return causeStopped
	default:
		return causeClosed
	}
}

// unrequired reports that no watch requires a leader. A watch that is added
// just afterwards signals w.require.
func (w *watcher) unrequired() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.required == 0
}

func (w *watcher) leaderSeen() (seen bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	seen, w.seen = w.seen, false
	return seen
}

func (w *watcher) endRequiring() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for h := range w.watches {
		if h.requires {
			h.end(causeNoLeader)
		}
	}
}

// endAll ends every watch and returns when no watch uses the store any more.
func (w *watcher) endAll(c cause) {
	w.mu.Lock()
	w.ended = c
	for h := range w.watches {
		if h.heir != nil && c == causeStopped {
			h.end(causeMoved) // the heir knows whether another member follows
			continue
		}
		h.end(c)
	}
	w.mu.Unlock()
	w.pumps.Wait()
}

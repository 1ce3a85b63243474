package inprocess

import "time"

// leaderlessElections is a number of election timeouts. After that many in a row without a leader, the watches that
// require a leader end. etcd's own server uses the same number for the streams of remote clients.
const leaderlessElections = 3

// supervise ends all watches when the watcher closes or the server stops. It ends the watches that require a leader
// when there has been no leader for leaderlessElections election timeouts. It counts election timeouts only while a
// watch requires a leader.
func (w *watcher) supervise() {
	defer close(w.supervisorDone)
	ticker := time.NewTicker(w.electionTimeout)
	ticker.Stop()
	defer ticker.Stop()
	ticking, leaderless := false, 0
	for {
		select {
		case <-w.closing:
			w.cancelAll(w.closingCause())
			return
		case <-w.server.StoppingNotify():
			w.cancelAll(causeStopped)
			return
		case <-w.memberDone:
			w.cancelAll(causeStopped)
			return
		case <-w.wakeSupervisor:
			if !ticking {
				ticking, leaderless = true, 0
				ticker.Reset(w.electionTimeout)
			}
		case <-ticker.C:
			switch seen := w.takeSawLeader(); {
			case w.leader() != 0:
				leaderless = 0
			case seen: // there was a leader since the last tick, but it is gone
				leaderless = 1
			default:
				leaderless++
			}
			if leaderless >= leaderlessElections {
				w.cancelLeaderWatches()
			}
			if w.noLeaderWatches() {
				ticking = false
				ticker.Stop()
			}
		}
	}
}

// closingCause returns why the watcher is closed. A stopped server takes priority, because the server's stop also
// closes the client, and so the watcher.
func (w *watcher) closingCause() cause {
	select {
	case <-w.server.StoppingNotify():
		return causeStopped
	case <-w.memberDone:
		return causeStopped
	default:
		return causeClosed
	}
}

// noLeaderWatches reports whether no watch requires a leader. One that is added just afterwards wakes the supervisor.
func (w *watcher) noLeaderWatches() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.leaderWatches == 0
}

func (w *watcher) takeSawLeader() (seen bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	seen, w.sawLeader = w.sawLeader, false
	return seen
}

func (w *watcher) cancelLeaderWatches() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for wt := range w.watches {
		if wt.requiresLeader {
			wt.cancel(causeNoLeader)
		}
	}
}

// cancelAll cancels every watch, and returns when none uses the store any more.
func (w *watcher) cancelAll(c cause) {
	w.mu.Lock()
	w.stopCause = c
	for wt := range w.watches {
		if wt.resume != nil && c == causeStopped {
			wt.cancel(causeMoved) // its resumeFunc knows whether another member takes over
			continue
		}
		wt.cancel(c)
	}
	w.mu.Unlock()
	w.pumps.Wait()
}

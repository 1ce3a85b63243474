package inprocess

import "go.etcd.io/etcd/server/v3/storage/mvcc"

// maxIdleStreams is how many unused streams are kept for later watches. Together they take half a megabyte.
const maxIdleStreams = 64

// getStream returns a stream of the store without a watch on it.
func (w *watcher) getStream() mvcc.WatchStream {
	select {
	case s := <-w.idle:
		return s
	default:
		return w.server.Watchable().NewWatchStream()
	}
}

// putStream drains a stream and keeps it for reuse. Its watch must be cancelled, so that the store sends nothing more
// on it. A stream is worth reusing because it takes 8 KB, nearly all of what a watch costs.
func (w *watcher) putStream(s mvcc.WatchStream) {
	for len(s.Chan()) > 0 {
		r := <-s.Chan()
		mvcc.ReportEventReceived(len(r.Events)) // the store counts these events as pending
	}
	select {
	case w.idle <- s:
	default:
		s.Close()
	}
}

// closeIdleStreams closes the streams that are kept for reuse.
func (w *watcher) closeIdleStreams() {
	for {
		select {
		case s := <-w.idle:
			s.Close()
		default:
			return
		}
	}
}

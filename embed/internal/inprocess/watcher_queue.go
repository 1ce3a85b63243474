package inprocess

import clientv3 "go.etcd.io/etcd/client/v3"

// queued passes on what a watch says and keeps in memory what its consumer has not taken,
// without bound. It is for virtual time alone: there a watch that stays behind in the store
// can end the process, because etcd then waits for as long as its work has taken, which is
// no time at all, and a ticker of that panics.
func (h *watch) queued(in clientv3.WatchChan) clientv3.WatchChan {
	out := make(chan clientv3.WatchResponse, 1)
	h.w.all.Go(func() {
		defer close(out)
		var queue []clientv3.WatchResponse
		for in != nil || len(queue) > 0 {
			var to chan<- clientv3.WatchResponse
			var first clientv3.WatchResponse
			if len(queue) > 0 {
				to, first = out, queue[0]
			}
			closing := h.w.closing
			if in != nil {
				closing = nil // what the watch has to say of that comes first
			}
			select {
			case r, ok := <-in:
				if ok {
					queue = append(queue, r)
				} else {
					in = nil
				}
			case to <- first:
				queue = queue[1:]
			case <-h.ctx.Done():
				return
			case <-closing:
				for _, r := range queue { // as far as the consumer is there
					select {
					case out <- r:
					default:
						return
					}
				}
				return
			}
		}
	})
	return out
}

package inprocess

import clientv3 "go.etcd.io/etcd/client/v3"

// bufferUnbounded passes on a watch's responses, and buffers unread ones in memory without bound. It is only for
// virtual time. There, a watch that lags in the store can end the process: etcd resets a ticker to the time that
// catching up took. In virtual time that duration is zero, and a ticker panics if its interval is zero.
func (wt *watch) bufferUnbounded(in clientv3.WatchChan) clientv3.WatchChan {
	out := make(chan clientv3.WatchResponse, 1)
	wt.w.goroutines.Go(func() {
		defer close(out)
		var queue []clientv3.WatchResponse
		for in != nil || len(queue) > 0 {
			var to chan<- clientv3.WatchResponse
			var first clientv3.WatchResponse
			if len(queue) > 0 {
				to, first = out, queue[0]
			}
			closing := wt.w.closing
			if in != nil {
				closing = nil // deliver the watch's last responses first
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
			case <-wt.ctx.Done():
				return
			case <-closing:
				for _, r := range queue { // only while the consumer keeps up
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

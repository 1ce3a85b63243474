package etcdpatch

import (
	"runtime"
	"slices"
	"strings"
)

// Panicking reports whether this goroutine is inside a deferred call of a Go
// panic. That is still true after the deferred call has recovered.
func Panicking() bool { return onStack("runtime.gopanic") }

// InStore reports whether this goroutine is inside etcd's store. In a deferred call, that includes the
// functions through which a panic has passed.
func InStore() bool { return onStack("go.etcd.io/bbolt", "go.etcd.io/etcd/server/v3/storage") }

// InClientRead reports whether this goroutine reads keys for inprocess.Call, which recovers a panic.
func InClientRead() bool {
	readsKeys := onStack("go.etcd.io/etcd/server/v3/storage/mvcc.(*storeTxnCommon).rangeKeys")
	return readsKeys && onStack("github.com/quorate/quorate/embed/internal/inprocess.Call[")
}

// onStack reports whether the name of a function on this goroutine's stack has one of the prefixes.
func onStack(prefixes ...string) bool {
	pcs := make([]uintptr, 256)
	frames := runtime.CallersFrames(pcs[:runtime.Callers(3, pcs)])
	for {
		f, more := frames.Next()
		if slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(f.Function, p) }) {
			return true
		}
		if !more {
			return false
		}
	}
}

const namespaceWatcher = "go.etcd.io/etcd/client/v3/namespace.(*watcherPrefix)."

// CalledByNamespace reports whether its caller was called by the named method of a clientv3/namespace watcher.
func CalledByNamespace(method string) bool {
	var at [4]uintptr
	frames := runtime.CallersFrames(at[:runtime.Callers(3, at[:])])
	for {
		f, more := frames.Next()
		if strings.HasPrefix(f.Function, namespaceWatcher) {
			return f.Function == namespaceWatcher+method
		}
		if !more {
			return false
		}
	}
}

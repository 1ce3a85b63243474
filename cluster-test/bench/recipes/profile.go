package recipes

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"runtime/pprof"
)

// recording is the key of the recorder in a context.
type recording struct{}

// A recorder takes the profiles of a turn. Profiling has a small cost of its own.
type recorder struct {
	path string
	deep int // calls under way
	n    int // profiles written
}

// recorded returns f with a profile. If f has another recorded part in it, that part alone
// counts, and has the profile.
func (r *recorder) recorded(f func() error) func() error {
	return func() (err error) {
		r.deep++
		if r.deep > 1 {
			r.stop()
		}
		before := r.n
		out := new(bytes.Buffer)
		if err := r.start(out); err != nil {
			return err
		}
		defer func() {
			r.stop()
			r.deep--
			if r.n == before {
				err = errors.Join(err, r.write(out.Bytes()))
			}
			if r.deep > 0 {
				err = errors.Join(err, r.start(new(bytes.Buffer)))
			}
		}()
		return f()
	}
}

func (r *recorder) start(out *bytes.Buffer) error {
	runtime.MemProfileRate = 64 << 10
	return pprof.StartCPUProfile(out)
}

func (r *recorder) stop() {
	pprof.StopCPUProfile()
	runtime.MemProfileRate = 0
}

// write keeps a processor profile, and all allocations since the process began.
func (r *recorder) write(processor []byte) error {
	if err := os.MkdirAll(filepath.Dir(r.path), 0o755); err != nil {
		return err
	}
	r.n++
	runtime.MemProfileRate = 64 << 10 // the profile is scaled by it
	defer func() { runtime.MemProfileRate = 0 }()
	var allocs bytes.Buffer
	return errors.Join(
		os.WriteFile(fmt.Sprintf("%s.%d.pprof", r.path, r.n), processor, 0o644),
		pprof.Lookup("allocs").WriteTo(&allocs, 0),
		os.WriteFile(r.path+".allocs", allocs.Bytes(), 0o644))
}

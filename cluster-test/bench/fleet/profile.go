package fleet

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"runtime/pprof"
)

// profiled runs f. If profiles are wanted, each of the processes writes one of that time, under name.
func (c *cluster) profiled(ctx context.Context, name string, of []*process, f func() error) error {
	if c.profiles == "" {
		return f()
	}
	if err := os.MkdirAll(c.profiles, 0o755); err != nil {
		return err
	}
	for _, p := range of {
		if _, err := p.ask(ctx, order{Do: "profile", Name: filepath.Join(c.profiles, name+"-"+p.name+".pprof")}); err != nil {
			return err
		}
	}
	err := f()
	for _, p := range of {
		_, ended := p.ask(ctx, order{Do: "profile"})
		err = errors.Join(err, ended)
	}
	return err
}

// profile begins a profile of the processor in the file path. An empty path ends it.
func (c *child) profile(path string) (err error) {
	if path == "" {
		pprof.StopCPUProfile()
		return c.profiling.Close()
	}
	if c.profiling, err = os.Create(path); err != nil {
		return err
	}
	return pprof.StartCPUProfile(c.profiling)
}

// Package overlay makes the changed copies of Go's standard library that the simulation is built
// with, by `go build -overlay`. Nothing is written to GOROOT or to a module.
//
// With the overlay each goroutine belongs to a simulated process, whose system calls go to package
// kernel. One goroutine runs at a time, and a seed decides all that chance would decide.
package overlay

import (
	"embed"
	"errors"
	"fmt"
	goversion "go/version"
	"os"
	"path/filepath"
	"strings"
)

// Fits names the release of Go that the edits were written for.
const Fits = "go1.27"

// ErrMisfit says that the standard library is not the one that the edits were written for.
var ErrMisfit = errors.New("the simulation's overlay does not fit this version of Go")

//go:embed *.txt
var added embed.FS

// Files returns the new text of each changed or added file of goroot, by its path.
func Files(goroot, version string) (map[string]string, error) {
	misfit := func(why string) error {
		return fmt.Errorf("%w: %s: %s. It fits %s: put such a go first in PATH, or adapt cluster-test/sim/overlay/edits.go", ErrMisfit, version, why, Fits)
	}
	if goversion.Lang(version) != Fits {
		return nil, misfit("its runtime was not tried")
	}
	files := map[string]string{}
	for _, dir := range []string{"runtime", "syscall", "internal/poll", "crypto/internal/fips140/sha256"} {
		text, err := added.ReadFile(filepath.Base(dir) + ".txt")
		if err != nil {
			return nil, err
		}
		files[filepath.Join(goroot, "src", dir, "sim.go")] = string(text)
	}
	for _, e := range edits {
		path := filepath.Join(goroot, "src", e.file)
		if files[path] == "" {
			text, err := os.ReadFile(path)
			if err != nil {
				return nil, misfit(err.Error())
			}
			files[path] = string(text)
		}
		if n := strings.Count(files[path], e.old); n != 1 {
			return nil, misfit(fmt.Sprintf("%s has %q %d times, and not once", e.file, e.old, n))
		}
		files[path] = strings.Replace(files[path], e.old, e.new, 1)
	}
	return files, nil
}

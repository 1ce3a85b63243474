package sim

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"

	"github.com/quorate/quorate/internal/testenv"
)

// Tests runs the product's own tests, unchanged, in simulated time. Each test has a process of its own, so a seed
// decides its whole run.
type Tests struct {
	Root   string // the directory of the product's module
	Seed   uint64
	Extent string // the value of QUORATE_TESTS
}

// world stands in for internal/testenv/world.go.
const world = `package testenv

import (
	"go.uber.org/goleak"

	"` + here + `/inside"
)

const inSimulation = true

var foreign goleak.Option

func inWorld(main func()) {
	inside.Run(func() {
		foreign = goleak.IgnoreCurrent()
		main()
	})
}

func withForeign(known []goleak.Option) []goleak.Option { return append([]goleak.Option{foreign}, known...) }
`

// Has reports whether the test runs in simulated time. pkg is the directory of its package below Root.
func (t Tests) Has(pkg, test string) bool { return testenv.Simulated(filepath.Join(t.Root, pkg), test) }

// Build builds the tests of a package into bin. changed has other texts for files of the source, by their paths.
func (t Tests) Build(ctx context.Context, pkg string, changed map[string]string, bin string) error {
	dir, err := os.MkdirTemp(filepath.Dir(bin), "overlay")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	files := map[string]string{filepath.Join(t.Root, "internal/testenv/world.go"): world}
	maps.Copy(files, changed)
	return withOverlay(ctx, dir, files, "test", "-c", "-vet=off", "-o", bin, path.Join("github.com/quorate/quorate", pkg))
}

// List returns the names of all tests in bin.
func (t Tests) List(ctx context.Context, pkg, bin string) ([]string, error) {
	passed, out, err := t.start(ctx, pkg, bin, "-test.list=^Test")
	if err == nil && !passed {
		err = fmt.Errorf("list the tests of %s: %s", pkg, out)
	}
	return strings.Fields(out), err
}

// Run runs the tests of bin that the pattern of -run matches, for ten simulated minutes at most. An error says that
// they could not be tried.
func (t Tests) Run(ctx context.Context, pkg, bin, pattern string) (passed bool, output string, err error) {
	return t.start(ctx, pkg, bin, "-test.v", "-test.failfast", "-test.timeout=10m", "-test.run="+pattern)
}

func (t Tests) start(ctx context.Context, pkg, bin string, args ...string) (passed bool, output string, err error) {
	var out bytes.Buffer
	cmd := exec.CommandContext(ctx, bin, args...)
	cmd.Dir = filepath.Join(t.Root, pkg)
	cmd.Env = []string{fmt.Sprint("QUORATE_SEED=", t.Seed), "QUORATE_TESTS=" + t.Extent, "HOME=/tmp"}
	cmd.Stdout, cmd.Stderr = &out, &out
	ended, err := isolated(cmd, budget{most: mostPulses})
	if err != nil {
		return false, "", err
	}
	return ended == nil, out.String(), context.Cause(ctx)
}

// Package sim plays whole clusters in simulated time. It builds the program in ./simulate with the overlay,
// and runs each plan in a process of its own, without a real network. So no run inherits anything, and the
// goroutines of dead machines need not end. See ../README.md.
package sim

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"time"

	"github.com/quorate/quorate/cluster-test/sim/overlay"
	"github.com/quorate/quorate/cluster-test/sim/plan"
)

// A Program is a build of the simulation.
type Program struct {
	Path string
	Args []string // its flags
}

// Build builds the simulation into dir. changed has other texts for files of the source, by their paths.
// The first build takes minutes, since the overlay changes the runtime.
func Build(ctx context.Context, dir string, changed map[string]string) (Program, error) {
	p := Program{Path: filepath.Join(dir, "simulate")}
	return p, withOverlay(ctx, dir, changed, "build", "-o", p.Path, here+"/simulate")
}

const here = "github.com/quorate/quorate/cluster-test/sim"

// withOverlay runs the go command with the overlay, whose files it writes into dir.
func withOverlay(ctx context.Context, dir string, changed map[string]string, verb string, args ...string) error {
	if runtime.GOOS != "linux" || runtime.GOARCH != "amd64" {
		return errors.New("the simulation runs only on linux/amd64")
	}
	out, err := exec.CommandContext(ctx, "go", "env", "GOROOT", "GOVERSION").Output()
	if err != nil {
		return fmt.Errorf("ask the go command for its version: %w", err)
	}
	goroot, version, _ := strings.Cut(strings.TrimSpace(string(out)), "\n")
	files, err := overlay.Files(goroot, version)
	if err != nil {
		return err
	}
	maps.Copy(files, changed)
	replace := map[string]string{}
	for path, text := range files {
		replace[path] = filepath.Join(dir, fmt.Sprintf("%x.go", sha256.Sum256([]byte(path))))
		err = errors.Join(err, os.WriteFile(replace[path], []byte(text), 0o600))
	}
	list, _ := json.Marshal(map[string]any{"Replace": replace})
	path := filepath.Join(dir, "overlay.json")
	if err := errors.Join(err, os.WriteFile(path, list, 0o600)); err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, "go", append([]string{verb, "-tags=sim,full", "-buildvcs=false", "-ldflags=-w", "-overlay", path}, args...)...)
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("go %s with the simulation's overlay, which was written for %s, on %s: %w\n%s", verb, overlay.Fits, version, err, out)
	}
	return nil
}

// Endless is the rule that a run breaks if it has no result.
const Endless = "the run comes to its end"

// Run plays a plan, and says how much processor time that took. An error says that it could not be tried.
func (p Program) Run(ctx context.Context, what plan.Plan) (r plan.Result, took time.Duration, err error) {
	var out, said bytes.Buffer
	in, _ := json.Marshal(what)
	cmd := exec.CommandContext(ctx, p.Path, p.Args...)
	cmd.Stdin = bytes.NewReader(in)
	cmd.Stdout = &out
	cmd.Stderr = &said
	ended, err := isolated(cmd, budget{most: pulsesFor(what.Shape)})
	if err != nil {
		return r, 0, err
	}
	took = cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	lines := json.NewDecoder(&out)
	switch {
	case ctx.Err() != nil:
		return r, took, context.Cause(ctx)
	case lines.Decode(&r.Plan) != nil || strings.HasPrefix(said.String(), "there is no "):
		return r, took, errors.New(strings.TrimSpace(said.String()))
	case lines.Decode(&r) != nil:
		first, _, _ := strings.Cut(said.String(), "\n")
		head, _ := io.ReadAll(io.LimitReader(&said, 1<<20))
		r.Log = string(head)
		r.Violations = []plan.Violation{{Recipe: "progress", Rule: Endless, Text: fmt.Sprint(ended, ": ", first)}}
	}
	return r, took, nil
}

// isolated runs a build with the overlay in namespaces of its own, and within the budget. ended is what cmd.Wait has
// returned, and err says that cmd could not be started.
func isolated(cmd *exec.Cmd, b budget) (ended, err error) {
	cmd.Env = append(cmd.Env, "GOMAXPROCS=1", "TZ=UTC", "GODEBUG=tlsmlkem=0")
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS | syscall.CLONE_NEWNET, Pdeathsig: syscall.SIGKILL}
	if a := cmd.SysProcAttr; os.Getuid() != 0 {
		a.Cloneflags = syscall.CLONE_NEWUSER
		a.UidMappings, a.GidMappings = []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}}, []syscall.SysProcIDMap{{HostID: os.Getgid(), Size: 1}}
	}
	pulses, err := os.CreateTemp(filepath.Dir(cmd.Path), "pulses")
	if err != nil {
		return nil, err
	}
	defer pulses.Close()
	defer os.Remove(pulses.Name())
	cmd.ExtraFiles = []*os.File{pulses}
	runtime.LockOSThread() // the child dies with the thread that has started it
	defer runtime.UnlockOSThread()
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start the simulation in namespaces of its own; that takes root, or user namespaces (sysctl user.max_user_namespaces): %w", err)
	}
	return b.wait(cmd, pulses), nil
}

// Package advice has scenes that provoke a problem on machines with peer run, run the command that the
// problem prints, and check that it clears. The rules are those of [judge.Advice].
package advice

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/cluster-test/app"
	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/cluster-test/rig"
	"github.com/quorate/quorate/cluster-test/wire"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node"
)

// Name is the recipe under which the steps of a scene are recorded.
const Name = "advice"

// patience is how long a problem may take to come or to go. A quota is free again within a minute.
const patience = 90 * time.Second

// A Scene provokes the problems with these codes.
type Scene struct {
	Name     string
	Codes    []string
	Short    bool // it belongs to the part that CI runs
	machines int
	play     func(*stage)
}

// A stage is the machines of a scene. After the first step that fails, all further steps do nothing.
type stage struct {
	ctx   context.Context
	site  *rig.Site
	dir   string
	net   *rig.Machines
	n     []*rig.Daemon
	rec   *history.Recorder
	err   error // why the scene could not be played
	over  bool  // that, or a step that the judge will report
	undo  []io.Closer
	cured []string
}

// Play returns the scene's history. This program serves as peer, so it must call [app.Main].
func (sc Scene) Play(ctx context.Context, site *rig.Site) ([]history.Op, error) {
	s := &stage{ctx: ctx, site: site}
	histories, err := s.build(sc.machines)
	if err != nil {
		return nil, err
	}
	sc.play(s)
	for _, code := range sc.Codes {
		if !slices.Contains(s.cured, code) {
			s.must(fmt.Errorf("the scene does not see %s go", code))
		}
	}
	for _, d := range s.n {
		d.Off()
	}
	for _, c := range slices.Backward(s.undo) {
		s.err = errors.Join(s.err, c.Close())
	}
	h, err := history.Read(histories)
	return h, errors.Join(s.err, err, context.Cause(ctx))
}

// build makes machines that are switched off, each configured as a single box.
func (s *stage) build(machines int) (histories string, err error) {
	self, err := os.Executable()
	if err != nil {
		return "", err
	}
	if s.dir, err = os.MkdirTemp(s.site.Dir, "c"); err != nil {
		return "", err
	}
	histories = filepath.Join(s.dir, "histories")
	script := fmt.Sprintf("#!/bin/sh\nexec %s %s \"$@\"\n", problem.ShellQuote(self), app.PeerArg)
	if err := errors.Join(os.Mkdir(histories, 0o700), os.WriteFile(filepath.Join(s.dir, "peer"), []byte(script), 0o700)); err != nil {
		return "", err
	}
	rec, err := history.Create(histories, "person")
	if err != nil {
		return "", err
	}
	if s.net, err = s.site.NewMachines("advice", machines); err != nil {
		return "", errors.Join(err, rec.Close())
	}
	s.rec, s.undo = rec.For(Name), []io.Closer{rec, s.net}
	for i := range machines {
		name := fmt.Sprint("n", i+1)
		d, err := s.site.NewDaemon(name, filepath.Join(s.dir, name))
		s.must(err)
		d.Machine, d.Config["name"] = s.net.On(i), name
		s.n = append(s.n, d)
	}
	return histories, nil
}

func (s *stage) must(err error) {
	if err != nil && !s.over {
		s.err, s.over = err, true
	}
}

// do is a step that may fail.
func (s *stage) do(step func() error) {
	if !s.over {
		s.must(step())
	}
}

// cluster configures all machines for one cluster, whose join list has the first ones.
func (s *stage) cluster(listed, voters int) {
	secret, err := rig.NewSecret(s.dir)
	s.must(err)
	for _, d := range s.n {
		d.Config["cluster"], d.Config["secret_file"], d.Config["voters"], d.Config["join"] = "rig", secret, fmt.Sprint(voters), s.list(s.n[:listed]...)
	}
}

func (s *stage) list(them ...*rig.Daemon) string {
	var all []netip.Addr
	for _, d := range them {
		all = append(all, s.net.Address(slices.Index(s.n, d)))
	}
	return rig.List(all)
}

func (s *stage) start(them ...*rig.Daemon) {
	self, err := os.Executable()
	s.must(err)
	for _, d := range them {
		s.do(func() error { return d.Start(self, app.PeerArg) })
	}
}

// up starts the machines that are off, and waits until all of them are in order.
func (s *stage) up(them ...*rig.Daemon) {
	s.start(slices.DeleteFunc(slices.Clone(them), func(d *rig.Daemon) bool { return d.Runs() })...)
	s.do(func() error {
		ctx, cancel := context.WithTimeout(s.ctx, patience)
		defer cancel()
		return rig.All(them, func(d *rig.Daemon) error {
			if err := d.Remote().WaitSettled(ctx); err != nil {
				return d.Explain(fmt.Errorf("%s is not settled: %w", d.Name, err))
			}
			return nil
		})
	})
}

func (s *stage) off(them ...*rig.Daemon) {
	for _, d := range them {
		d.Off()
	}
}

// cable makes all links of a machine what l says.
func (s *stage) cable(d *rig.Daemon, l wire.Link) {
	for other := range s.n {
		s.net.Set(slices.Index(s.n, d), other, l)
		s.net.Set(other, slices.Index(s.n, d), l)
	}
}

// shell runs a command line as root does on that machine.
func (s *stage) shell(d *rig.Daemon, line string) (out string, err error) {
	ctx, cancel := context.WithTimeout(s.ctx, patience)
	defer cancel()
	args := append(slices.Clone(d.Machine), "sh", "-c", line)
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Dir, cmd.WaitDelay = d.Dir, time.Second
	cmd.Env = append(s.site.Env(), "PATH="+s.dir+":"+os.Getenv("PATH"), "PEER_SOCKET="+d.Socket())
	text, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s on %s: %w: %s", line, d.Name, err, text)
	}
	return string(text), err
}

// sh is a command that sets the scene.
func (s *stage) sh(d *rig.Daemon, line string) (out string) {
	s.do(func() (err error) { out, err = s.shell(d, line); return err })
	return out
}

// step records a step for the judge. It repeats try until that succeeds, if again is set.
func (s *stage) step(o history.Op, again bool, try func(ctx context.Context, o *history.Op) error) {
	if s.over {
		return
	}
	o = s.rec.Call(o)
	for end := time.Now().Add(patience); ; {
		ctx, cancel := context.WithTimeout(s.ctx, patience/3)
		err := try(ctx, &o)
		cancel()
		if err == nil {
			o.Result = history.OK
			break
		}
		if !again || time.Now().After(end) || !wait.Sleep(s.ctx, 200*time.Millisecond) {
			o.Result, o.Error, s.over = history.No, err.Error(), true
			break
		}
	}
	s.rec.Return(o)
}

// A shown is a problem that a person has read.
type shown struct {
	s *stage
	node.Problem
	ask func(context.Context) ([]node.Problem, error) // looks for it again
}

// shows waits until the status of a machine has the problem.
func (s *stage) shows(d *rig.Daemon, code string) *shown {
	return s.await(code, func(ctx context.Context) ([]node.Problem, error) {
		status, err := d.Remote().Status(ctx)
		return status.Problems, err
	})
}

// awaitAdvice waits until the advice in the status of a machine names the command.
func (s *stage) awaitAdvice(d *rig.Daemon, command string) {
	s.sh(d, "until peer status 2>&1 | grep -qF "+problem.ShellQuote(command)+"; do sleep 0.2; done")
}

// refuses waits until a call is refused with the problem. The problem is gone once the call succeeds.
func (s *stage) refuses(code string, call func(context.Context) error) *shown {
	return s.await(code, func(ctx context.Context) ([]node.Problem, error) {
		err := call(ctx)
		if e, ok := errors.AsType[*node.Error](err); ok && e.Code == code {
			return []node.Problem{e.Problem}, nil
		}
		return nil, err
	})
}

func (s *stage) await(code string, ask func(context.Context) ([]node.Problem, error)) *shown {
	p := &shown{s: s, ask: ask}
	s.step(history.Op{Kind: judge.AdviceShown, Name: code}, true, func(ctx context.Context, o *history.Op) error {
		all, err := ask(ctx)
		i := slices.IndexFunc(all, func(p node.Problem) bool { return p.Code == code })
		if i < 0 {
			return errors.Join(err, fmt.Errorf("the problems are %v", all))
		}
		p.Problem, o.Item = all[i], all[i].Do
		return nil
	})
	return p
}

// follow runs the printed command that begins with those words, and hands its outcome to check.
func (p *shown) follow(d *rig.Daemon, begins, more string, check func(out string, err error) error) {
	p.s.step(history.Op{Kind: judge.AdviceFollowed, Name: p.Code}, false, func(_ context.Context, o *history.Op) error {
		for _, piece := range problem.Pieces(p.Do) {
			if piece.Command && strings.HasPrefix(piece.Text, begins) {
				o.Item = strings.TrimSuffix(piece.Text, " CODE") + more
				return check(p.s.shell(d, o.Item))
			}
		}
		return fmt.Errorf("the advice has no command %q", begins)
	})
}

// run runs a printed command that changes something. It must succeed.
func (p *shown) run(d *rig.Daemon, begins string) *shown {
	p.follow(d, begins, "", func(_ string, err error) error { return err })
	return p
}

// look runs a printed command that shows something. Its exit code may tell of the problem, so it is its
// output that must have what the person looks for.
func (p *shown) look(d *rig.Daemon, begins, want string) *shown {
	p.follow(d, begins, "", func(out string, err error) error {
		if !strings.Contains(out, want) {
			return errors.Join(fmt.Errorf("it does not show %q: %s", want, out), err)
		}
		return nil
	})
	return p
}

// goes waits until each problem is gone.
func (s *stage) goes(them ...*shown) {
	for _, p := range them {
		s.step(history.Op{Kind: judge.ProblemCleared, Name: p.Code}, true, func(ctx context.Context, _ *history.Op) error {
			all, err := p.ask(ctx)
			if slices.ContainsFunc(all, func(o node.Problem) bool { return o.Code == p.Code }) {
				return fmt.Errorf("the problems are %v", all)
			}
			return err
		})
		s.cured = append(s.cured, p.Code)
	}
}

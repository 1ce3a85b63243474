//go:build linux && amd64

package trials

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/quorate/quorate/cluster-test/sim/kernel"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/setting"
)

const settingName = "network"

// A machine's network outlasts its program, but not a power cut.
type machine struct {
	*kernel.Machine
	s         *site
	cfg       node.Config
	votes     bool
	callTime  time.Duration // of the function that applies a version
	network   *Network      // nil until the program has applied one
	unplugged int
	holds     int // faults that keep its program from starting

	proc *kernel.Process
	node *node.Node // nil until it has started
	stop context.CancelFunc
}

func (m *machine) isOnline() bool {
	return m.network != nil && m.unplugged == 0 && !slices.Contains(m.network.CutOff, m.Name)
}

func (m *machine) start() {
	if m.holds > 0 || m.proc.Runs() {
		return
	}
	var ctx context.Context
	ctx, m.stop = context.WithCancel(context.Background())
	m.node = nil
	m.proc = m.Start(func() {
		if err := m.runProgram(ctx); ctx.Err() == nil {
			m.s.fail("%s has exited: %v", m.Name, err)
		}
	})
	go func(p *kernel.Process) {
		if <-p.Ended; p.Crash != "" {
			m.s.fail("%s has crashed: %s\n%s", m.Name, p.Crash, p.Stack)
		}
	}(m.proc)
}

func (m *machine) runProgram(ctx context.Context) error {
	cfg := m.cfg
	cfg.Logger = slog.New(slog.NewTextHandler(m.s.Log(m.Name), nil))
	n, err := node.Start(ctx, cfg)
	if err != nil {
		return err
	}
	defer n.Close()
	me, err := n.Register(ctx, recipes.Instance{Service: "machines", ID: m.Name, Addr: recipes.NoAddr}, recipes.RegisterOptions{NoWait: true})
	if err != nil {
		return err
	}
	m.node = n
	go m.recordVerdicts(ctx, n, me)
	return setting.New(n, settingName, Network{}).ApplyOnTrial(ctx, me, m.apply, setting.TrialOptions{StateFile: m.Disk.Dir + "/trial.json"})
}

// apply changes the network halfway through the call.
func (m *machine) apply(ctx context.Context, v setting.Version[Network]) error {
	s := m.s
	s.ids[v.Number], s.lastActivity = v.Value.ID, s.Now()
	if v.Value.ID != 0 && m.findTrial(v.Value.ID) == nil {
		s.run.Trials = append(s.run.Trials, Trial{Machine: m.Name, ID: v.Value.ID, From: s.Now(), To: never})
	}
	if wait.Sleep(ctx, m.callTime/2) {
		s.say("%s applies %+v", m.Name, v.Value)
		m.network = &v.Value
		wait.Sleep(ctx, m.callTime/2)
	}
	return ctx.Err()
}

func (m *machine) findTrial(id int) *Trial {
	if i := slices.IndexFunc(m.s.run.Trials, func(t Trial) bool { return t.Machine == m.Name && t.ID == id }); i >= 0 {
		return &m.s.run.Trials[i]
	}
	return nil
}

// recordVerdicts samples what the program reports, whether or not that reaches the cluster.
func (m *machine) recordVerdicts(ctx context.Context, n *node.Node, me *recipes.Registration) {
	for quorumSince := m.s.Now(); wait.Sleep(ctx, 100*time.Millisecond); {
		a := me.Instance().Applied[settingName]
		t := m.findTrial(m.s.ids[a.Version])
		if hasVerdict := a.Error == "" || a.Refused; hasVerdict && t != nil && t.To == never {
			t.To, t.Passed, t.QuorumSince = m.s.Now(), !a.Refused, quorumSince
			m.s.lastActivity = m.s.Now()
			m.s.say("%s has a verdict on change %d: %+v", m.Name, t.ID, a)
		}
		if n.Recipes().Majority().Err != nil {
			quorumSince = m.s.Now()
		}
	}
}

// use calls f in the machine's program.
func (m *machine) use(timeout time.Duration, f func(context.Context, *node.Node) error) error {
	if !m.proc.Runs() || m.node == nil {
		return errors.New("its program does not run")
	}
	done, p, n := make(chan error, 1), m.proc, m.node
	p.Go(func() {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		defer cancel()
		done <- f(ctx, n)
	})
	select {
	case err := <-done:
		return err
	case <-p.Ended:
		return errors.New("its program has stopped")
	}
}

func (m *machine) tryWrite() error {
	return m.use(10*time.Second, func(ctx context.Context, n *node.Node) error {
		_, err := setting.New(n, "probe", "").Set(ctx, m.Name)
		return err
	})
}

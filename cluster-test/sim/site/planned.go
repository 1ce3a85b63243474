//go:build linux && amd64

package site

import (
	"cmp"
	"context"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/cluster-test/operator"
	"github.com/quorate/quorate/cluster-test/sim/kernel"
	"github.com/quorate/quorate/cluster-test/sim/plan"
	"github.com/quorate/quorate/node"
)

// plannedKinds are the kinds that a plan has only if it names them, or the workload planned.
func plannedKinds() []kind {
	all := []kind{
		{name: "die amid handover", fits: several, inject: dieDuringHandover},
		{name: "fork", risky: true, fits: func(s shape) bool { return s.listed >= 3 }, inject: fork},
	}
	for _, op := range operator.Operations {
		all = append(all, kind{name: op.Name, fits: several, inject: func(in *incident) { in.operate(op) }})
	}
	return all
}

// drawPlanned draws a plan with only planned operations. They follow each other, whatever their times.
func drawPlanned(r *rand.Rand, p plan.Plan) plan.Plan {
	chosen := p.Kinds
	if len(chosen) == 0 { // the others take minutes
		chosen = []string{"restart", "restart", "restart", "leave and return", "swap machine", "save snapshot", "defragment"}
	}
	for i := range 5 {
		step := plan.Step{At: time.Duration(10+i) * time.Second, Kind: pick(r, chosen...), On: pick(r, "leader", "leader", "leader", "follower", "copy")}
		p.Steps = append(p.Steps, step)
	}
	p.Shape, p.With = cmp.Or(p.Shape, "served"), append(p.With, ports)
	p.Draw, p.Kinds = false, nil
	return p
}

func (in *incident) operate(op operator.Operation) {
	in.operator <- struct{}{}
	defer func() { <-in.operator }()
	in.victim = in.chooseVictim(in.Step)
	in.work()
	if in.maintained == nil {
		in.maintained = &operator.Site{Secret: in.secret, History: in.rec}
		for _, b := range in.boxes() {
			in.maintained.Machines = append(in.maintained.Machines, &operated{b: b})
		}
		if err := in.maintained.Populate(); err != nil {
			in.giveUp(err)
		}
	}
	if err := in.maintained.Do(op, in.On); err != nil {
		in.giveUp(err)
	}
}

// operated is a box as an [operator.Machine].
type operated struct {
	b     *box
	start func()
}

func (o *operated) Name() string   { return o.b.Name }
func (o *operated) Socket() string { return o.b.cfg.Socket }
func (o *operated) Stop() error    { o.start = o.b.switchOff(); return nil }
func (o *operated) Start() error   { o.start(); return nil }

func (o *operated) Peer(line string) error {
	_, err := o.b.peer(line)
	return err
}

func (o *operated) Run(f func(context.Context) error) error {
	return o.b.Run(func() error {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		return f(ctx)
	})
}

func (o *operated) Wipe() error {
	o.b.wipe()
	o.b.start() // switches it on; the program stays stopped
	return nil
}

func (o *operated) SetSecrets(secret, also string) error {
	o.b.cfg.Secret, o.b.cfg.AlsoTrust = node.SecretText(secret), node.Secret{}
	if also != "" {
		o.b.cfg.AlsoTrust = node.SecretText(also)
	}
	return nil
}

// dieDuringHandover stops the leader gracefully, and kills it or cuts its power while the members delay their writes. A
// distant member makes that delay last.
func dieDuringHandover(in *incident) {
	b := in.victim
	in.standBy()
	in.begin(judge.Down, itsVictim, "")
	defer b.hold()()
	distant := pick(in.rand, in.others(b)...).Machine
	defer in.Impair(kernel.Link{Delay: 30 * time.Millisecond}, func(from, to *kernel.Machine) bool { return from == b.Machine && to == distant })()
	delaying := make(chan struct{}, 1)
	b.onLog = func(message string) {
		if strings.HasPrefix(message, "delaying writes") && len(delaying) == 0 {
			delaying <- struct{}{}
		}
	}
	defer func() { b.onLog = nil }()
	go b.stop()
	select {
	case <-delaying:
		time.Sleep(in.upTo(60 * time.Millisecond))
		in.result.Counts["deaths amid a handover"]++
		pick(in.rand, b.proc.Kill, b.PowerCut)()
	case <-b.proc.Ended: // it did not lead
	}
	in.awaitEnd()
}

//go:build linux && amd64

package site

import (
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/cluster-test/sim/plan"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node"
)

// An action is a part of an advice that changes something, and the machine that it is for.
type action struct {
	on        *box
	command   string // of peer, without that word
	then      string // the command that follows it, if any
	namesLoss bool
}

var (
	changes     = regexp.MustCompile(`^peer (join|leave|reset|take-over|unpair|invite|secret change|member remove|snapshot (restore|rm|save))\b`)
	placeholder = regexp.MustCompile(`\b(FILE|NAME|CODE)\b|…`)
	machine     = regexp.MustCompile(`\bon (n\d+)\b`)
	saysLoss    = regexp.MustCompile(`with no data|will no longer be used`)
	acceptsData = regexp.MustCompile(`stop the node, delete (\S+), and start it`)
	keepsLone   = regexp.MustCompile(`to keep the data of (n\d+) instead, switch the others off`)
)

const renewsSecret = "delete it: a single node then makes a new secret"

// actions returns what a problem that b shows says to do, in its order. All faults are over when a person
// reads it, so what is still missing is lost for good, and each "if it is lost" applies.
func actions(b *box, p node.Problem) (all []action) {
	for _, step := range problem.Steps(p.Do) {
		a := action{on: b, namesLoss: saysLoss.MatchString(step.Text)}
		if name := machine.FindStringSubmatch(step.Text); name != nil {
			a.on = b.s.all[slices.IndexFunc(b.s.all, func(o *box) bool { return o.Name == name[1] })]
		}
		for i, command := range step.Commands {
			if changes.MatchString(command) && !placeholder.MatchString(command) {
				a.command, a.then = strings.TrimPrefix(command, "peer "), ""
				if i+1 < len(step.Commands) && strings.Contains(step.Text, command+", then "+step.Commands[i+1]) {
					a.then = strings.TrimPrefix(step.Commands[i+1], "peer ")
				}
				all = append(all, a)
			}
		}
	}
	if p.Code == "data-corrupt" { // the person has looked for disk errors, as told
		if at := slices.IndexFunc(all, func(a action) bool { return a.on.flipped }); at >= 0 {
			return all[at : at+1]
		}
	}
	return all
}

// followAdvice carries out one action that a problem names, if there is a new one. The person begins at the
// machine that is broken. followed counts what was tried.
func (s *site) followAdvice(followed map[string]int) bool {
	boxes := s.boxes()
	if s.hurt != nil {
		boxes = append([]*box{s.hurt}, s.others(s.hurt)...)
	}
	for _, b := range boxes {
		for _, p := range b.problems() {
			if lone := s.loneIntact(p); lone != nil && followed[p.Code] == 0 {
				followed[p.Code]++
				s.keepDataOf(lone, p)
				return true
			}
			if p.Code == judge.ValueCorrupt {
				if followed[b.Name+p.Do]++; followed[b.Name+p.Do] == 1 {
					s.repairValues(b, p)
					return true
				}
				continue
			}
			if strings.Contains(p.Do, renewsSecret) && followed[b.Name+p.Code] == 0 {
				followed[b.Name+p.Code]++
				s.deleteSecret(b, p)
				return true
			}
			for _, a := range actions(b, p) {
				if key := a.on.Name + a.command; followed[key] == 0 {
					followed[key]++
					if err := s.carryOut(p, a); err != nil { // a refusal may have advice of its own
						s.followRefusal(p, a, err)
					}
					return true
				}
			}
		}
	}
	return false
}

// loneIntact returns the machine whose data p offers to keep against all others, if only other machines have the
// flipped bit. The person knows that from the disk errors, and by comparing values.
func (s *site) loneIntact(p node.Problem) *box {
	name := keepsLone.FindStringSubmatch(p.Do)
	if name == nil {
		return nil
	}
	lone := s.all[slices.IndexFunc(s.all, func(b *box) bool { return b.Name == name[1] })]
	if lone.flipped || lone.copiedFlip || !slices.ContainsFunc(s.others(lone), func(b *box) bool { return b.flipped }) {
		return nil
	}
	return lone
}

// repairValues restores corrupt values by name. Where that is not advised, it accepts the data, and loses no write.
func (s *site) repairValues(b *box, p node.Problem) {
	in := s.advised(p, b)
	in.work()
	defer in.over()
	var err error
	if sums := acceptsData.FindStringSubmatch(p.Do); sums != nil {
		defer b.switchOff()()
		err = os.Remove(sums[1])
		b.Disk.Recount()
	} else {
		err = b.confirm(actions(b, p)[0].command)
	}
	if err != nil {
		s.rec.Note(history.Op{Kind: judge.AdviceFollowed, Name: p.Code, Item: p.Do, Result: history.No, Error: err.Error()})
	}
}

// deleteSecret deletes the corrupt secret of a single node. The operator has no backup of that file.
func (s *site) deleteSecret(b *box, p node.Problem) {
	in := s.advised(p, b)
	in.work()
	defer in.over()
	defer b.switchOff()()
	if err := os.Remove(filepath.Join(b.cfg.DataDir, "cluster.secret")); err != nil {
		s.rec.Note(history.Op{Kind: judge.AdviceFollowed, Name: p.Code, Item: p.Do, Result: history.No, Error: err.Error()})
	}
	b.Disk.Recount()
}

// keepDataOf follows the guide that p names: the other machines are switched off, and b takes over.
func (s *site) keepDataOf(b *box, p node.Problem) {
	in := s.advised(p, b)
	in.rand = rand.New(rand.NewPCG(s.plan.Seed, 0))
	takeOver(in)
	in.over()
}

// advised records that a person follows the advice of p on b, and returns the incident for that work.
func (s *site) advised(p node.Problem, b *box) *incident {
	s.say("ADVICE %s: %s", p.Code, p)
	for _, o := range s.boxes() {
		if slices.ContainsFunc(o.problems(), func(p node.Problem) bool {
			return strings.Contains(p.String(), "already healed itself within the last day")
		}) {
			s.rec.Note(history.Op{Kind: judge.HealedToday, Name: o.Name})
		}
	}
	s.rec.Note(history.Op{Kind: judge.AdviceShown, Name: p.Code, Item: p.Do, Result: history.OK, Live: s.lacks() != nil})
	return &incident{site: s, Step: plan.Step{Kind: "advice"}, victim: b}
}

func (s *site) followRefusal(p node.Problem, refused action, err error) {
	_, do, _ := strings.Cut(err.Error(), "peer: do: ")
	do = strings.ReplaceAll(do, " --socket "+refused.on.cfg.Socket, "")
	for _, a := range actions(refused.on, node.Problem{Do: do}) {
		if a != refused && s.carryOut(p, a) == nil {
			return
		}
	}
	s.rec.Note(history.Op{Kind: judge.AdviceFollowed, Name: p.Code, Item: refused.command, Result: history.No, Error: err.Error()})
}

func (s *site) carryOut(p node.Problem, a action) (err error) {
	b := a.on
	in := s.advised(p, b)
	in.work()
	defer in.over()
	if loss, loses := s.lossBy(a); loses {
		loss = s.rec.Call(loss)
		defer func() {
			if !loss.Live { // a take-over or a restore first waits for the holders of locks
				loss.Call, _ = b.replacedSince(loss.Call)
			}
			s.rec.Return(loss)
		}()
	}
	if strings.Contains(a.command, "--data-dir") {
		defer b.switchOff()()
	}
	err = b.confirm(a.command)
	if err != nil && strings.Contains(err.Error(), "set start_alone: true") {
		for _, o := range s.boxes() {
			o.cfg.StartAlone = true
			o.switchOff()()
		}
		time.Sleep(15 * time.Second)
		err = b.confirm(a.command)
	}
	if err == nil && a.then != "" {
		_, err = b.peer(a.then)
	}
	if err != nil && strings.Contains(err.Error(), "exit code 2:") {
		s.rec.Note(history.Op{Kind: judge.AdviceFollowed, Name: p.Code, Item: a.command, Result: history.No, Error: err.Error()})
		s.giveUp(errors.New("a command of the advice is not understood"))
	}
	return err
}

// confirm runs a command. If that is a preview, it ends with the line to type, and confirm runs that too.
func (b *box) confirm(command string) error {
	out, err := b.peer(command)
	if _, next, ok := strings.Cut(out, "\n  peer "); ok && err == nil {
		_, err = b.peer(strings.ReplaceAll(next, " --socket "+b.cfg.Socket, ""))
	}
	return err
}

// lossBy returns what the action may lose: nothing that an undamaged machine has, unless the advice says so.
func (s *site) lossBy(a action) (loss history.Op, loses bool) {
	loss = history.Op{Kind: judge.Loss, Item: a.command}
	for _, b := range s.boxes() {
		if !b.damaged {
			loss.N = max(loss.N, b.revision)
		}
	}
	var common int64 // to all machines, if they have gone on apart
	if len(s.forks) > 0 {
		common = slices.Min(s.forks)
	}
	switch words := strings.Fields(a.command); {
	case strings.HasPrefix(a.command, "snapshot restore"):
		info, _ := node.CheckSnapshot(filepath.Join(a.on.cfg.DataDir, "snapshots", filepath.Base(words[2]))) // else it has no revision
		loss.N = max(loss.N, info.Revision)
		if a.namesLoss {
			loss.N = info.Revision
		}
	case words[0] == "take-over":
		if a.namesLoss || len(s.forks) > 0 {
			loss.N = common
		}
	case words[0] == "snapshot":
		return loss, false
	case len(s.boxes()) == 1: // an empty store knows no earlier fence
		loss.Live = true
		if a.namesLoss {
			loss.N = 0
		}
	case a.namesLoss && len(s.forks) > 0: // the fences of the side that is given up may come again
		loss.N, loss.Live = common, true
	default:
		return loss, false
	}
	return loss, true
}

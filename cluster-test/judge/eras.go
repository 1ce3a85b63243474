package judge

import (
	"cmp"
	"slices"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
)

// A fate is what a loss does to the operations of one kind.
type fate struct {
	from  depth // of the losses that concern it
	write bool  // it may have come back; anything else is an observation
	anew  bool  // its rules compare it with its neighbours, so the earlier ones are left out even if they are safe
	copy  bool  // it may show what its process has read earlier
}

// fates lacks the kinds whose promises hold across all losses.
var fates = map[string]fate{
	Put: {from: ofKeys, write: true}, Delete: {from: ofKeys, write: true}, Swap: {from: ofKeys, write: true}, Txn: {from: ofKeys, write: true},
	Get: {from: ofKeys, anew: true}, Watch: {from: ofKeys, anew: true}, Watched: {from: ofKeys, anew: true},

	Enqueue: {from: ofData, write: true}, Settle: {from: ofData, write: true}, Deliver: {from: ofData, copy: true},
	JobSubmit: {from: ofData, anew: true, copy: true}, JobStart: {from: ofData, copy: true}, JobWait: {from: ofData, copy: true},
	JobSettle: {from: ofData, write: true}, JobCancel: {from: ofData, write: true},
	Publish: {from: ofData, write: true}, Hear: {from: ofData, anew: true, copy: true},
	Change: {from: ofData, write: true}, Current: {from: ofData, copy: true},
	Trigger: {from: ofData, write: true, anew: true}, Ran: {from: ofData, anew: true},
	FilesPut: {from: ofData, write: true}, FilesRead: {from: ofData, anew: true, copy: true},
	Limit:  {from: ofData, write: true},
	Voters: {from: ofData, anew: true},

	Acquire: {from: ofFences}, Look: {from: ofFences}, Release: {from: ofFences}, Lead: {from: ofFences},
	Write: {from: ofFences, anew: true}, Tend: {from: ofFences, anew: true}, Observe: {from: ofFences, anew: true, copy: true},
	Seen: {from: ofFences, anew: true, copy: true}, Turn: {from: ofFences, anew: true, copy: true}, Stored: {from: ofFences, anew: true},
}

// Across judges one recipe through restores, take-overs, set-backs and flipped bits. h is the history of all recipes.
//
// The losses that concern the recipe divide the run into eras. Each era is judged with the past that it has inherited:
// a write that is in the state that came back stays acknowledged, and a later one counts as a write without an answer.
// So fences and holders are judged across a restore, and anew only after a loss that nobody could know of.
//
// Across also returns for how long the recipe was at work, and how much of that time was judged.
func Across(h []history.Op, recipe string, judge func([]history.Op) Verdict) (v Verdict, judged, worked time.Duration) {
	own := slices.DeleteFunc(history.Of(h, recipe), func(o history.Op) bool {
		return o.Kind == Unsettled || o.Result == history.Wrong // Progress has these
	})
	all, flips := lossesOf(h), flipsOf(h)
	v, blind := byEras(own, all, judge)
	if len(v.Violations) > 0 && len(flips) > 0 { // a wrong answer on one machine can put a right one elsewhere in the wrong
		sure, _ := byEras(flips.withoutAnswers(own, recipe), all, judge)
		v.Violations = slices.DeleteFunc(v.Violations, func(b Violation) bool {
			stays := slices.ContainsFunc(sure.Violations, func(s Violation) bool { return s.Rule == b.Rule && s.Op.Call == b.Op.Call })
			return !stays || flips.explain(b, recipe)
		})
	}
	for _, f := range flips {
		if f.concerns(recipe) {
			blind = append(blind, span{f.Call, f.End()})
		}
	}
	end := endOfWork(h)
	return v, time.Duration(end - covered(blind, end)), time.Duration(end)
}

// byEras judges each era, and returns the times between them.
func byEras(ops []history.Op, all losses, judge func([]history.Op) Verdict) (v Verdict, blind []span) {
	ops = allowRewrites(ops, all)
	var earlier []Violation
	for i, l := range all {
		if s, concerns := l.blinds(ops); concerns {
			blind = append(blind, s)
			earlier = append(earlier, judge(inherit(until(ops, l), all[:i])).Violations...)
		}
	}
	v = judge(inherit(ops, all))
	v.Violations = append(earlier, v.Violations...)
	return v, blind
}

type span struct{ from, to int64 }

// blinds returns the time in which the loss keeps some of these operations from being judged.
func (l loss) blinds(ops []history.Op) (s span, concerns bool) {
	s = span{l.Call, l.End()}
	for _, o := range ops {
		if f, mortal := fates[o.Kind]; mortal && f.from <= l.depth {
			concerns = true
		}
		if l.outdates(o) {
			s.to = max(s.to, o.Call)
		} else if fates[o.Kind].copy && o.Kind != Hear && o.Call > l.End() { // the first copy that is judged again
			break
		}
	}
	return s, concerns
}

// covered returns how much of the time before end is in any of the spans.
func covered(spans []span, end int64) (sum int64) {
	slices.SortFunc(spans, func(a, b span) int { return cmp.Compare(a.from, b.from) })
	var counted int64 // up to this time
	for _, s := range spans {
		sum += max(0, min(s.to, end)-max(s.from, counted))
		counted = max(counted, s.to)
	}
	return sum
}

func endOfWork(h []history.Op) (end int64) {
	for _, o := range h {
		end = o.Call
		if o.Kind == Over {
			break
		}
	}
	return end
}

// until returns what was known when the loss began.
func until(ops []history.Op, l loss) (known []history.Op) {
	for _, o := range ops {
		f, mortal := fates[o.Kind]
		spans := mortal && f.from <= l.depth && o.End() >= l.Call
		switch {
		case o.Call >= l.Call:
		case !spans:
			known = append(known, o)
		case f.write:
			known = append(known, unanswered(o))
		}
	}
	return known
}

// unanswered returns the write as one that may have taken effect.
func unanswered(o history.Op) history.Op {
	if o.Kind == JobCancel {
		o.Name = "" // the loss may be why it did not find the job
	}
	if o.Result == history.OK {
		o.Result = history.Unknown
		if fates[o.Kind].from == ofKeys {
			o.N = 0 // the revision
		}
	}
	return o
}

// inherit returns the history as the era after these losses knows it.
func inherit(ops []history.Op, all losses) (era []history.Op) {
	if len(all) == 0 {
		return ops
	}
	byDepth := map[depth]losses{ofKeys: all, ofData: all.from(ofData), ofFences: all.from(ofFences)}
	var heard int64 // a subscriber moves between processes, so it is judged anew after the last old message
	for _, o := range ops {
		if o.Kind == Hear && all.outdate(o) {
			heard = o.Call
		}
	}
	var undone []history.Op // perhaps
	for _, o := range inheritKeys(ops, all) {
		f := fates[o.Kind]
		concern := byDepth[f.from]
		end := concern.over()
		if o.Kind == Hear {
			end = max(end, heard)
		}
		earlier := f.anew && o.Call <= end
		if !concern.doubt(o) && !concern.outdate(o) && !earlier {
			era = append(era, o)
			continue
		}
		undone = append(undone, o)
		switch {
		case f.write:
			era = append(era, unanswered(o))
		case o.Kind == Hear:
			o.Kind = heardBefore
			era = append(era, o)
		}
	}
	era = resumeWatches(withoutEchoes(era, undone))
	if end := byDepth[ofFences].over(); end > 0 {
		era = withNewHolders(era, end)
	}
	return era
}

package judge

import (
	"cmp"
	"slices"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
)

// A lossEffect describes how a data loss affects the operations of one kind.
type lossEffect struct {
	minScope lossScope // the smallest loss that affects the kind
	write    bool      // the operation is a write, which may have survived; all others are observations
	reset    bool      // the rules compare consecutive operations, so even the durable ones before a loss are dropped
	cached   bool      // the operation may return data that its process cached before the loss
}

// lossEffects omits the kinds whose guarantees hold across all losses.
var lossEffects = map[string]lossEffect{
	Put:           {minScope: scopeKeys, write: true},
	Delete:        {minScope: scopeKeys, write: true},
	Swap:          {minScope: scopeKeys, write: true},
	Txn:           {minScope: scopeKeys, write: true},
	Get:           {minScope: scopeKeys, reset: true},
	Watch:         {minScope: scopeKeys, reset: true},
	WatchResponse: {minScope: scopeKeys, reset: true},

	Enqueue:       {minScope: scopeData, write: true},
	Settle:        {minScope: scopeData, write: true},
	Deliver:       {minScope: scopeData, cached: true},
	JobSubmit:     {minScope: scopeData, reset: true, cached: true},
	JobStart:      {minScope: scopeData, cached: true},
	JobWait:       {minScope: scopeData, cached: true},
	JobSettle:     {minScope: scopeData, write: true},
	JobCancel:     {minScope: scopeData, write: true},
	RunRequest:    {minScope: scopeData, write: true},
	Publish:       {minScope: scopeData, write: true},
	Receive:       {minScope: scopeData, reset: true, cached: true},
	SettingChange: {minScope: scopeData, write: true},
	SettingRead:   {minScope: scopeData, cached: true},
	Transfer:      {minScope: scopeData, write: true},
	Audit:         {minScope: scopeData, reset: true},
	Ledger:        {minScope: scopeData, reset: true},
	Statement:     {minScope: scopeData, reset: true},
	Trigger:       {minScope: scopeData, write: true, reset: true},
	ScheduleRun:   {minScope: scopeData, reset: true},
	FilesPut:      {minScope: scopeData, write: true},
	FilesRead:     {minScope: scopeData, reset: true, cached: true},
	Limit:         {minScope: scopeData, write: true},
	Voters:        {minScope: scopeData, reset: true},

	RowWrite:       {minScope: scopeData, write: true},
	ViewRead:       {minScope: scopeData, reset: true},
	CachedViewRead: {minScope: scopeData, reset: true, cached: true},

	PairWrite:     {minScope: scopeData, write: true},
	DerivedSerial: {minScope: scopeData, reset: true, cached: true},

	Acquire:       {minScope: scopeFences},
	HolderSample:  {minScope: scopeFences},
	Release:       {minScope: scopeFences},
	Lead:          {minScope: scopeFences},
	Write:         {minScope: scopeFences, reset: true},
	KeyWork:       {minScope: scopeFences, reset: true},
	Observe:       {minScope: scopeFences, reset: true, cached: true},
	RegistryView:  {minScope: scopeFences, reset: true, cached: true},
	CacheUpdate:   {minScope: scopeFences, reset: true, cached: true},
	StoreContents: {minScope: scopeFences, reset: true},
}

// AcrossLosses checks one recipe across restores, take-overs, rolled-back disks and flipped bits. h is the history of
// all recipes.
//
// The losses that affect the recipe divide the run into epochs. Each epoch is checked together with the history that it
// inherits: a write in the recovered state stays acknowledged, and a later write becomes indeterminate. Fences and
// holders are therefore checked across a restore, and start afresh only after an undetectable loss.
//
// AcrossLosses also returns how long the recipe ran in total, and how much of that time was checked.
func AcrossLosses(h []history.Op, recipe string, check func([]history.Op) Verdict) (v Verdict, checked, total time.Duration) {
	own := slices.DeleteFunc(history.Of(h, recipe), func(o history.Op) bool {
		return o.Kind == NotRecovered || o.Result == history.Wrong // Progress checks these
	})
	all, flips := lossesOf(h), flipsOf(h)
	v, unchecked := checkEpochs(own, all, check)
	if len(v.Violations) > 0 && len(flips) > 0 { // a corrupt response can make a correct one on another machine look wrong
		trusted, _ := checkEpochs(flips.withoutSuspectResponses(own, recipe), all, check)
		v.Violations = slices.DeleteFunc(v.Violations, func(b Violation) bool {
			remains := slices.ContainsFunc(trusted.Violations, func(s Violation) bool { return s.Rule == b.Rule && s.Op.Call == b.Op.Call })
			return !remains || flips.explain(b, recipe)
		})
	}
	for _, f := range flips {
		if f.affectsRecipe(recipe) {
			unchecked = append(unchecked, span{f.Call, f.End()})
		}
	}
	end := workloadEnd(h)
	return v, time.Duration(end - coveredTime(unchecked, end)), time.Duration(end)
}

// checkEpochs checks each epoch, and returns the unchecked spans between them.
func checkEpochs(ops []history.Op, all losses, check func([]history.Op) Verdict) (v Verdict, unchecked []span) {
	ops = allowRestoreWrites(ops, all)
	var earlier []Violation
	for i, l := range all {
		if s, concerns := l.uncheckedSpan(ops); concerns {
			unchecked = append(unchecked, s)
			earlier = append(earlier, check(epochHistory(opsBeforeLoss(ops, l), all[:i])).Violations...)
		}
	}
	v = check(epochHistory(ops, all))
	v.Violations = append(earlier, v.Violations...)
	return v, unchecked
}

type span struct{ from, to int64 }

// uncheckedSpan returns the span in which the loss prevents checking some of ops, and whether it affects any of them.
func (l loss) uncheckedSpan(ops []history.Op) (s span, affected bool) {
	s = span{l.Call, l.End()}
	for _, o := range ops {
		if f, losable := lossEffects[o.Kind]; losable && f.minScope <= l.scope {
			affected = true
		}
		if l.makesStale(o) {
			s.to = max(s.to, o.Call)
		} else if lossEffects[o.Kind].cached && o.Kind != Receive && o.Call > l.End() { // the first cached read that is checked again
			break
		}
	}
	return s, affected
}

// coveredTime returns how much of the time before end is in any of the spans.
func coveredTime(spans []span, end int64) (sum int64) {
	slices.SortFunc(spans, func(a, b span) int { return cmp.Compare(a.from, b.from) })
	var counted int64 // up to this time
	for _, s := range spans {
		sum += max(0, min(s.to, end)-max(s.from, counted))
		counted = max(counted, s.to)
	}
	return sum
}

func workloadEnd(h []history.Op) (end int64) {
	for _, o := range h {
		end = o.Call
		if o.Kind == WorkloadEnd {
			break
		}
	}
	return end
}

// opsBeforeLoss returns the history as it was known when the loss began.
func opsBeforeLoss(ops []history.Op, l loss) (known []history.Op) {
	for _, o := range ops {
		f, losable := lossEffects[o.Kind]
		spans := losable && f.minScope <= l.scope && o.End() >= l.Call
		switch {
		case o.Call >= l.Call:
		case !spans:
			known = append(known, o)
		case f.write:
			known = append(known, asIndeterminate(o))
		}
	}
	return known
}

// asIndeterminate returns the write with an unknown outcome: it may or may not have taken effect.
func asIndeterminate(o history.Op) history.Op {
	if o.Kind == JobCancel {
		o.Name = "" // the loss may be why it did not find the job
	}
	if o.Result == history.OK {
		o.Result = history.Unknown
		if lossEffects[o.Kind].minScope == scopeKeys {
			o.N = 0 // the revision
		}
	}
	return o
}

// epochHistory returns the history to check for the epoch after these losses.
func epochHistory(ops []history.Op, all losses) (epoch []history.Op) {
	if len(all) == 0 {
		return ops
	}
	byScope := map[lossScope]losses{scopeKeys: all, scopeData: all.atLeast(scopeData), scopeFences: all.atLeast(scopeFences)}
	var lastStaleMessage int64 // a subscriber moves between processes, so its checks restart after the last stale message
	for _, o := range ops {
		if o.Kind == Receive && all.makeStale(o) {
			lastStaleMessage = o.Call
		}
	}
	var undone []history.Op // operations that a loss may have undone
	for _, o := range withRecoveredKeys(ops, all) {
		f := lossEffects[o.Kind]
		relevant := byScope[f.minScope]
		end := relevant.lastEnd()
		if o.Kind == Receive {
			end = max(end, lastStaleMessage)
		}
		earlier := f.reset && o.Call <= end
		if !relevant.mayUndo(o) && !relevant.makeStale(o) && !earlier {
			epoch = append(epoch, o)
			continue
		}
		undone = append(undone, o)
		switch {
		case f.write:
			epoch = append(epoch, asIndeterminate(o))
		case o.Kind == Receive:
			o.Kind = receivedBeforeLoss
			epoch = append(epoch, o)
		}
	}
	epoch = resumeWatches(withoutDependents(epoch, undone))
	if end := byScope[scopeFences].lastEnd(); end > 0 {
		epoch = withNewHolders(epoch, end)
	}
	return epoch
}

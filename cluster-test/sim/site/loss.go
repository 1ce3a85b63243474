//go:build linux && amd64

package site

import (
	"slices"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/node"
)

// beginPossibleLoss tells the checkers that the site may continue from that revision, and lose later writes unnoticed.
func (in *incident) beginPossibleLoss(revision int64) history.Op {
	in.say("nobody can vouch for the data after revision %d", revision)
	in.forks = append(in.forks, revision)
	return in.rec.Call(history.Op{Kind: judge.Loss, Item: in.Kind, N: revision, Live: true})
}

// unseen is for a voter that comes back with the data of that revision, or a later one. Only others can tell it that
// its data is old. If there are none, or another fault may keep them from answering, it records a loss.
func (in *incident) unseen(revision int64, comeBack func()) {
	since := history.Now()
	comeBack()
	switch {
	case len(in.boxes()) == 1:
		in.rec.Return(in.beginPossibleLoss(revision))
	case in.voters() == 2, in.voters() > 2 && !in.disturbed(): // each other voter has all that it has acknowledged
	case in.awaitOneSide():
		in.lostSince(since, revision)
	}
}

// lostSince is like beginPossibleLoss, for a loss that ends now.
func (in *incident) lostSince(since, revision int64) {
	loss := in.beginPossibleLoss(revision)
	loss.Call = since
	in.rec.Return(loss)
}

// replacedSince returns when the node first replaced its data after that time; if it has not, that time.
func (b *box) replacedSince(since int64) (at int64, replaced bool) {
	for _, at := range b.setAside {
		if at > since {
			return at, true
		}
	}
	return since, false
}

// awaitOneSide waits until the machines have met, so that at most one history goes on. It reports whether another
// fault may have kept them apart.
func (in *incident) awaitOneSide() (disturbed bool) {
	const toAsk = 40 * time.Second // a start asks for 30 s at most
	hinders := func(o *incident) bool {
		return o.fault.Kind != "" && o.cause != judge.Corruption && o.cause != judge.Operator
	}
	apart, hindered := in.Now(), in.Now()
	for in.Now()-apart <= lookEvery && in.Now()-hindered < toAsk {
		disturbed = disturbed || in.disturbed()
		if !in.oneSide() {
			apart = in.Now()
		}
		if slices.ContainsFunc(in.inEffect, hinders) {
			hindered = in.Now()
		}
		time.Sleep(100 * time.Millisecond)
	}
	return disturbed
}

// disturbed reports whether the site has not yet recovered from another fault.
func (in *incident) disturbed() bool {
	return slices.ContainsFunc(in.unsettled, func(o *incident) bool { return o != in && o.fault.Kind != "" })
}

// oneSide reports whether all machines that have not stopped for their data follow one leader, or all have none.
func (s *site) oneSide() bool {
	leaders := map[string]bool{}
	stopped := false
	for _, b := range s.boxes() {
		switch {
		case !b.answers() && b.exit == nil:
			return false
		case !b.answers(), b.status.Phase == node.Blocked:
			stopped = true
		default:
			leaders[b.status.Leader] = true
		}
	}
	return len(leaders) <= 1 && (stopped || !leaders[""])
}

// inDatabase returns a revision that the member has even without the end of its log.
func (b *box) inDatabase() int64 {
	const lag = 15 // looks; the database is written at least every ten seconds
	if len(b.revisions) < lag {
		return 0
	}
	return slices.Min(b.revisions[len(b.revisions)-lag:])
}

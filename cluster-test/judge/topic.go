package judge

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
)

// The operation kinds of topics. Name is the topic, and Item a value that no other message has.
const (
	// Publish records a publish. Items has the returned ID, and N is the topic's size limit. Live: the
	// subscriber TopicEffects is to give the message an effect.
	Publish = "publish"
	// Receive records that a subscriber got a message. Client is the subscriber, 0 for one without a name. Items are
	// the message's ID and its Missed, N is its number.
	Receive = "hear"
	// Effect records that, by the end, the effect of a message had happened N times.
	Effect = "effect"
	// NoSpace records that the database rejected a publish, so messages may be dropped without a count from now on.
	NoSpace = "no room"
	// AllReceived records that the N named subscribers had handled all of the topic.
	AllReceived = "all heard"

	// TopicEffects is the subscriber that chooses only the messages with an effect.
	TopicEffects = 1
)

// Topics checks topics. It can report a lost message only if all subscribers had caught up in the
// end.
//
// It requires:
//   - Each acknowledged message is delivered, or counted as missed.
//   - All subscribers see the same order and the same numbers.
//   - Nothing is published twice, and only the last two seconds are delivered again.
//   - OnAck takes effect once.
func Topics(h []history.Op) Verdict {
	v := newVerdict(h)
	names, ops := groupByName(h, func(o history.Op) bool {
		if o.Kind == Publish {
			v.count(o)
		}
		return slices.Contains([]string{Publish, Receive, receivedBeforeLoss, Effect, NoSpace, AllReceived}, o.Kind)
	})
	for _, name := range names {
		t := topicOf(ops[name])
		t.agedUntil = agedUntil(h)
		v.checkMessages(t)
		v.checkPublishOrder(t)
		for _, client := range slices.Sorted(maps.Keys(t.terms)) {
			v.checkSubscriber(t, client)
		}
		v.checkNothingLost(t)
	}
	return *v
}

// A topicHistory has the operations on one topic.
type topicHistory struct {
	published map[string]history.Op
	received  []history.Op
	earlier   []history.Op           // received before a loss
	terms     map[int][][]history.Op // of each subscriber, by fence
	effects   map[string]history.Op
	named     int   // the number of named subscribers that had caught up in the end
	drops     bool  // more was published than it keeps
	uncounted int64 // from when on it may have dropped messages without a count; 0 if never
	agedUntil int64 // a message that was published before this time may be dropped for its age
}

// topicKeep is the default of TopicOptions.Keep.
const topicKeep = 7 * 24 * time.Hour

// agedUntil returns the end of the last wrong clock that has made messages too old, or 0. That takes a process that
// opens the topic while its clock is ahead by more than Keep. A clock that jumps later must drop nothing.
func agedUntil(h []history.Op) (until int64) {
	opened := map[string]int64{}
	for _, o := range h {
		if first, known := opened[o.Process]; !known || o.Call < first {
			opened[o.Process] = o.Call
		}
	}
	for _, c := range causesOf(h) {
		if !c.is(WrongClock) || c.N <= int64(topicKeep) {
			continue
		}
		for process, at := range opened {
			if nodeOf(process) == c.Name && c.Call <= at && at <= c.End() {
				until = max(until, c.End())
			}
		}
	}
	return until
}

func topicOf(ops []history.Op) *topicHistory {
	t := &topicHistory{published: map[string]history.Op{}, terms: map[int][][]history.Op{}, effects: map[string]history.Op{}}
	type term struct {
		client  int
		fence   int64
		process string
	}
	terms := map[term][]history.Op{}
	for _, o := range ops {
		switch o.Kind {
		case Publish:
			t.published[o.Item] = o
			t.drops = t.drops || int64(len(t.published)) > o.N
		case Receive:
			k := term{o.Client, o.Fence, o.Process}
			t.received, terms[k] = append(t.received, o), append(terms[k], o)
		case receivedBeforeLoss:
			t.earlier = append(t.earlier, o)
		case Effect:
			t.effects[o.Item] = o
		case NoSpace:
			t.uncounted = cmp.Or(t.uncounted, o.Call)
		case AllReceived:
			t.named = int(o.N)
		}
	}
	for _, k := range slices.SortedFunc(maps.Keys(terms), func(a, b term) int { return cmp.Or(cmp.Compare(a.fence, b.fence), cmp.Compare(a.process, b.process)) }) {
		t.terms[k.client] = append(t.terms[k.client], terms[k])
	}
	return t
}

// counted reports whether the number of a message that was received is reliable.
func (t *topicHistory) counted(o history.Op) bool {
	return !t.drops || t.uncounted == 0 || o.Call < t.uncounted
}

func messageID(o history.Op) string { return o.Items[0] }

func missedBefore(o history.Op) int64 {
	n, _ := strconv.ParseInt(o.Items[1], 10, 64)
	return n
}

// checkMessages checks that each message has one ID and one number, for its publisher and for all subscribers.
func (v *Verdict) checkMessages(t *topicHistory) {
	byValue, byNumber := map[string]history.Op{}, map[int64]history.Op{}
	for _, o := range t.received {
		p, first, same := t.published[o.Item], byValue[o.Item], byNumber[o.N]
		switch {
		case p.Kind == "" || p.Result == history.No:
			v.addViolation("only what was published is told", "%v", o)
		case p.Result == history.OK && messageID(p) != messageID(o):
			v.addViolation("no message is published twice", "%v, after %v", o, p)
		case first.Kind != "" && messageID(first) != messageID(o):
			v.addViolation("no message is published twice", "%v, after %v", o, first)
		case t.counted(o) && ((first.Kind != "" && first.N != o.N) || (same.Kind != "" && same.Item != o.Item)):
			v.addViolation("a message has one number for all subscribers", "%v, after %v and %v", o, first, same)
		}
		if first.Kind == "" {
			byValue[o.Item] = o
		}
		byNumber[o.N] = o
	}
}

func (v *Verdict) checkPublishOrder(t *topicHistory) {
	acked := filter(slices.Collect(maps.Values(t.published)), func(o history.Op) bool { return o.Result == history.OK })
	var newest history.Op
	forEachInCallOrder(acked, acked, func(o history.Op, earlier []history.Op) {
		for _, e := range earlier {
			if newest.Kind == "" || messageID(e) > messageID(newest) {
				newest = e
			}
		}
		if newest.Kind != "" && messageID(o) <= messageID(newest) {
			v.addViolation("later messages have greater IDs", "%v, after %v", o, newest)
		}
	})
}

// checkSubscriber checks that in each term the subscriber receives messages in order and without an unreported gap, and
// that a term starts where the previous term stopped, or a little earlier.
func (v *Verdict) checkSubscriber(t *topicHistory, client int) {
	const gap = "a subscriber gets each message, or is told how many it has missed"
	var furthest history.Op
	terms := t.terms[client]
	for i, term := range terms {
		for j, o := range term {
			v.Counts["messages missed"] += int(missedBefore(o))
			contiguous := client != TopicEffects && t.counted(o)
			switch {
			case j > 0 && messageID(o) <= messageID(term[j-1]):
				v.addViolation("messages are told in order", "%v, after %v", o, term[j-1])
			case j > 0 && contiguous && o.N != term[j-1].N+1+missedBefore(o):
				v.addViolation(gap, "%v, after %v", o, term[j-1])
			case j == 0 && contiguous && client != 0 && furthest.Kind != "" && o.N > furthest.N+1+missedBefore(o):
				v.addViolation(gap, "%v, after %v", o, furthest)
			}
			if o.N > furthest.N {
				furthest = o
			}
		}
		if client != 0 && i+1 < len(terms) {
			v.Counts["changes of a subscriber's process"]++
			v.checkRedelivery(term, terms[i+1][0])
		}
	}
}

// checkRedelivery bounds the messages that are delivered again. next is the first message of the following term.
func (v *Verdict) checkRedelivery(term []history.Op, next history.Op) {
	again := filter(term, func(o history.Op) bool { return messageID(o) >= messageID(next) })
	v.Counts["messages told again"] += len(again)
	// The process may have been paused right after the first of them, or right before the last.
	if n := len(again); n > 1001 || (n > 3 && again[n-2].Call-again[1].Call > int64(2*time.Second)) {
		v.addViolation("only the last two seconds, and 1,000 messages, come again", "%v repeats %d messages, up to %v", next, n, again[n-1])
	}
}

func (v *Verdict) checkNothingLost(t *topicHistory) {
	for _, e := range t.effects {
		if e.N != 1 {
			v.addViolation("the operations of OnAck take effect once", "%v", e)
		}
	}
	if t.drops {
		return
	}
	for client := 1; client <= t.named; client++ {
		had := map[string]bool{}
		for _, o := range slices.Concat(t.received, t.earlier) {
			had[o.Item] = had[o.Item] || o.Client == client
		}
		for _, p := range t.published {
			switch {
			case p.Result != history.OK || (client == TopicEffects && !p.Live):
			case !had[p.Item] && p.Call < t.agedUntil: // it must still be counted as missed
			case !had[p.Item]:
				v.addViolation("all that was acknowledged is told", "subscriber %d never had %v", client, p)
			case client == TopicEffects && t.effects[p.Item].Kind == "":
				v.addViolation("the operations of OnAck take effect once", "none of %v", p)
			}
		}
	}
}

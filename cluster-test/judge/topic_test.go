package judge

import (
	"fmt"
	"testing"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
)

func TestTopics(t *testing.T) {
	type change = func(*history.Op)
	id := func(i int64) change { return func(o *history.Op) { o.Items[0] = fmt.Sprintf("%03d", i) } }
	about := func(i int64) change {
		return func(o *history.Op) { o.Item, o.Items = fmt.Sprint(i), []string{"", "0"}; id(i)(o) }
	}
	by := func(client int) change { return func(o *history.Op) { o.Client = client } }
	missed := func(o *history.Op) { o.Items[1] = "1" }
	publish := func(i int64, more ...change) history.Op {
		return op("a", Publish, 2*i, 2*i+1, append([]change{about(i), n(100)}, more...)...)
	}
	receive := func(f, i int64, more ...change) history.Op { // a second after the one before
		return op("b", Receive, (10*f+i)*1000, (10*f+i)*1000, append([]change{about(i), n(i), fence(f), by(2)}, more...)...)
	}
	hears := func(f, from, to int64) (h []history.Op) {
		for i := from; i <= to; i++ {
			h = append(h, receive(f, i))
		}
		return h
	}
	three, end := ops(publish(1), publish(2), publish(3)), ops(op("a", AllReceived, 90000, 90000, n(2)))
	short := ops(publish(1, n(1)), publish(2, n(1)), publish(3, n(1)))
	six := concat(three, ops(publish(4), publish(5), publish(6)), hears(1, 1, 6))
	effect := func(times int64) []history.Op {
		return concat(ops(publish(1, live), receive(1, 1), receive(1, 1, by(TopicEffects))), end, ops(op("a", Effect, 90000, 90000, about(1), n(times)))[:min(times, 1)])
	}
	clock := func(ahead time.Duration, opened int64, more ...change) []history.Op {
		violations := op("plan", Cause, 100, 200, value(WrongClock), name("n1"), n(int64(ahead)))
		return concat(three, ops(violations, op("n1.2", StatusSample, opened, opened), receive(1, 1), receive(1, 3, more...)), end)
	}
	const gap, once = "a subscriber gets each message, or is told how many it has missed", "the operations of OnAck take effect once"
	runCases(t, Topics, []testCase{
		{"all, and one again", concat(three, hears(1, 1, 2), hears(2, 2, 3), end), ""},
		{"not over yet", concat(three, hears(1, 1, 2)), ""},
		{"lost", concat(three, hears(1, 1, 2), end), "all that was acknowledged is told"},
		{"refused, and told", ops(publish(1, result(history.No)), receive(1, 1)), "only what was published is told"},
		{"twice", ops(publish(1, result(history.Unknown)), receive(1, 1), receive(1, 1, id(2), n(2))), "no message is published twice"},
		{"another ID than its publisher got", ops(publish(1), receive(1, 1, id(2))), "no message is published twice"},
		{"two numbers", ops(publish(1), receive(1, 1), receive(1, 1, by(3), n(2))), "a message has one number for all subscribers"},
		{"overtaken", ops(publish(1, id(5)), publish(2)), "later messages have greater IDs"},
		{"backwards", concat(three, ops(receive(1, 2), receive(1, 2))), "messages are told in order"},
		{"a gap", concat(short, ops(receive(1, 1), receive(1, 3))), gap},
		{"a gap between two processes", concat(short, ops(receive(1, 1), receive(2, 3))), gap},
		{"a gap that is told", concat(short, ops(receive(1, 1), receive(1, 3, missed)), end), ""},
		{"a gap in a full database", concat(short, ops(op("a", NoSpace, 9, 9), receive(1, 1), receive(1, 3, n(1)))), ""},
		{"opened with a clock far ahead", clock(2*topicKeep, 150, missed), ""},
		{"the same, and not counted", clock(2*topicKeep, 150), gap},
		{"opened with a clock an hour ahead", clock(time.Hour, 150, missed), "all that was acknowledged is told"},
		{"the clock jumps later", clock(2*topicKeep, 50, missed), "all that was acknowledged is told"},
		{"a few again", concat(six, hears(2, 3, 6)), ""},
		{"too many again", concat(six, hears(2, 1, 6)), "only the last two seconds, and 1,000 messages, come again"},
		{"an effect", effect(1), ""},
		{"no effect", effect(0), once},
		{"two effects", effect(2), once},
	})
}

//go:build full

package recipes

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/recipes/internal/session"
	"github.com/quorate/quorate/recipes/internal/topiclog"
)

func TestTopicGolden(t *testing.T) {
	const key = "m0000000000a3f2-9c01b5e2d477-0000000007"
	tp, long := newTopic(nil, "a/b", TopicOptions{}), newTopic(nil, strings.Repeat("ä", 100), TopicOptions{})
	place := topiclog.Position{Rev: 0xa3f4, Key: key, Line: 17}
	mark := topiclog.Checkpoint{Position: place, Number: 812, Missed: 5, Unreported: 2, Rejected: 1}
	golden(t, "topic.txt", strings.Join([]string{
		tp.logKey(key), tp.logKey(topiclog.CutKey), tp.logKey(topiclog.EpochKey), tp.checkpointKey("push/7"), tp.idKey("order/4711"),
		session.Lock.Prefix(tp.lockName("push/7")), session.Lock.Prefix(long.lockName("push/7")), place.ID(),
		topiclog.Encode(time.UnixMilli(1766465696123),
			topiclog.Entry{Path: "web/box 1/ä", Value: []byte(`{"disk":"full"}`)}, topiclog.Entry{Value: []byte("7")}),
		topiclog.Cut{Count: 640, Rev: 4711, Limits: topiclog.Limits{Keep: 3600, Bound: 200, Bytes: 1 << 20}}.Encode(),
		topiclog.Checkpoint{}.Encode(), mark.Encode(), "",
	}, "\n"))
	if got, err := topiclog.DecodeCheckpoint([]byte(mark.Encode())); err != nil || got != mark {
		t.Errorf("read back: %+v, %v", got, err)
	}
	if !strings.HasPrefix(session.Lock.Prefix(long.lockName("push/7")), long.lockPrefix()) {
		t.Errorf("a long name's lock is not below %s", long.lockPrefix())
	}
}

func TestTopicAttemptsGolden(t *testing.T) {
	at := topiclog.Position{Rev: 0xa3f4, Key: "m0000000000a3f2-9c01b5e2d477-0000000007", Line: 17}
	next := topiclog.Position{Rev: at.Rev, Key: at.Key, Line: 18}.ID()
	var lines string
	for _, a := range []topiclog.Attempts{{Open: true}, {Next: next, Failures: 2}, {Open: true, Next: next, Failures: 3, Running: true, DiedAt: 1766465696123}} {
		c := topiclog.Checkpoint{Position: at, Number: 812, Attempts: a}
		lines += c.Encode() + "\n"
		if got, err := topiclog.DecodeCheckpoint([]byte(c.Encode())); err != nil || got != c {
			t.Errorf("read back: %+v, %v", got, err)
		}
	}
	golden(t, "topic-attempts.txt", lines)
}

// A batch that may have arrived requires the epoch of its first attempt, whatever other batches have learned.
func TestTopicRetryKeepsEpoch(t *testing.T) {
	c := &Client{engine: &session.Engine{Context: t.Context()}}
	c.writePath = newWritePath(c)
	p := c.topicState.publisherFor(newTopic(c, "t", TopicOptions{}))
	b := p.newBatch()
	b.messages = []*outgoing{{}}
	p.epoch.Store(5)
	first, _, _ := b.op().Txn()
	b.w.sent++
	p.epoch.Store(9)
	if second, _, _ := b.op().Txn(); !reflect.DeepEqual(first, second) {
		t.Error("the second try has other conditions than the first")
	}
}

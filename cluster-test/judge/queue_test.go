package judge

import (
	"testing"

	"github.com/quorate/quorate/cluster-test/history"
)

func TestQueueAfter(t *testing.T) {
	about := func(item string, needs ...string) func(*history.Op) {
		return func(o *history.Op) { o.Item, o.Items = item, needs }
	}
	graph := ops(op("a", Enqueue, 1, 2, about("1")), op("a", Enqueue, 3, 4, about("2", "1")))
	begins := func(item string, at, f int64) history.Op { return op("b", Deliver, at, at, about(item), fence(f)) }
	settles := func(at, f int64, r history.Result) history.Op {
		return op("b", Settle, at, at+5, about("1"), fence(f), result(r))
	}
	const early = "nothing begins before what it waits for is done"
	runCases(t, Queue, []testCase{
		{"one after the other", concat(graph, ops(begins("1", 5, 5), settles(6, 5, history.OK), begins("2", 7, 7))), ""},
		{"perhaps settled", concat(graph, ops(begins("1", 5, 5), settles(6, 5, history.Unknown), begins("2", 7, 7))), ""},
		{"it still waits", concat(graph, ops(begins("1", 5, 5))), ""},
		{"the first never began", concat(graph, ops(begins("2", 7, 7))), early},
		{"the first still runs", concat(graph, ops(begins("1", 5, 5), begins("2", 7, 7), settles(8, 5, history.OK))), early},
		{"the first was not settled", concat(graph, ops(begins("1", 5, 5), settles(6, 5, history.No), begins("2", 20, 7))), early},
		{"the first came again", concat(graph, ops(begins("1", 5, 5), settles(6, 5, history.Unknown), begins("2", 7, 7), begins("1", 9, 9))), early},
	})
}

func TestQueueJobs(t *testing.T) {
	job := func(kind, state string, at, f int64, r history.Result) history.Op {
		return history.Op{Kind: kind, Name: state, Item: "1", Call: at, Return: at + 1, Fence: f, Result: r}
	}
	running := ops(job(JobSubmit, "", 1, 0, history.OK), job(JobStart, "", 3, 5, history.OK))
	then := func(more ...history.Op) []history.Op { return concat(running, more) }
	cancel := job(JobCancel, "", 5, 7, history.OK)
	ack := job(JobSettle, "done", 5, 5, history.OK)
	withEffect := cancel
	withEffect.Live = true
	dependent := ops(
		history.Op{Kind: JobSubmit, Item: "2", Items: []string{"1"}, Call: 2, Return: 3, Result: history.OK},
		history.Op{Kind: JobStart, Item: "2", Call: 9, Return: 9, Fence: 9, Result: history.OK})
	runCases(t, Queue, []testCase{
		{"cancelled", then(cancel, job(JobSettle, "done", 7, 5, history.No), job(JobWait, "cancelled", 8, 0, history.OK)), ""},
		{"the ack wins", concat(then(ack, job(JobCancel, TooLate, 5, 0, history.No), job(JobWait, "done", 8, 5, history.OK)), dependent), ""},
		{"redelivered", then(cancel, job(JobStart, "", 9, 8, history.OK)), ruleCancelIsFinal},
		{"both win", then(cancel, ack), ruleCancelIsFinal},
		{"OnAck ran", then(withEffect), ruleCancelIsFinal},
		{"a dependent job starts", concat(then(cancel), dependent), ruleCancelDependents},
		{"one that raced the cancel starts", then(cancel, history.Op{Kind: JobSubmit, Item: "2", Items: []string{"1"}, Call: 5, Return: 7, Result: history.OK},
			dependent[1]), ruleCancelDependents},
		{"refused without a cancel", then(history.Op{Kind: JobSubmit, Name: TooLate, Item: "2", Items: []string{"1"}, Call: 5, Return: 7, Result: history.No}),
			ruleOutcomeIsTrue},
		{"invented success", then(job(JobWait, "done", 8, 5, history.OK)), ruleOutcomeIsTrue},
		{"another attempt's result", then(ack, job(JobWait, "done", 8, 4, history.OK)), ruleOutcomeIsTrue},
		{"invented cancellation", then(job(JobWait, "cancelled", 8, 0, history.OK)), ruleOutcomeIsTrue},
		{"vanished", then(job(JobWait, "not_found", 8, 0, history.OK)), ruleOutcomeIsTrue},
		{"not too late", then(job(JobCancel, TooLate, 5, 0, history.No)), ruleOutcomeIsTrue},
	})
}

func TestQueueCoalescing(t *testing.T) {
	request := func(at int64, more ...func(*history.Op)) []history.Op {
		return ops(op("a", RunRequest, at, at+5, more...))
	}
	run := func(at int64) []history.Op { return ops(op("b", RequestedRun, at, at)) }
	drained := ops(op("a", QueuesDrained, 900, 900))
	runCases(t, acrossLosses(Queue), []testCase{
		{"merged", concat(request(10), request(20), run(30), drained), ""},
		{"before the response", concat(request(10), run(12), drained), ""},
		{"during the run", concat(request(10), run(30), request(31), drained), ruleRunAfterRequest},
		{"still waiting", request(10), ""},
		{"not acknowledged", concat(request(10, result(history.Unknown)), drained), ""},
		{"discarded by a restore", concat(request(150), lossOps(), drained), ""},
		{"in the snapshot", concat(request(50), lossOps(), drained), ruleRunAfterRequest},
	})
}

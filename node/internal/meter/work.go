package meter

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/quorate/quorate/internal/observe"
)

// These are about the work of this node's process, and of the processes that use its sockets.
var (
	results = map[string]*prometheus.Desc{
		observe.Items: desc("queue_handled_total", "Items that were handled here, by their result: done, failed, dead, or postponed.", "queue", "result"),
		observe.Messages: desc("topic_handled_total",
			"Messages that were handled here, by their result: done, failed, rejected, or postponed.", "topic", "result"),
	}
	resultNames = map[string][]string{
		observe.Items:    {observe.Done: "done", observe.Failed: "failed", observe.Dead: "dead", observe.Later: "later"},
		observe.Messages: {observe.Done: "done", observe.Failed: "failed", observe.Dead: "rejected", observe.Later: "later"},
	}
	durations = map[string]*prometheus.Desc{
		observe.Items:    desc("queue_handler_seconds", "How long handlers took to process an item.", "queue"),
		observe.Messages: desc("topic_handler_seconds", "How long handlers took to process a message.", "topic"),
		observe.Waits:    desc("wait_seconds", "How long calls waited for a lock, a semaphore or a leadership, whether they got it or not.", "kind"),
		observe.Holds:    desc("hold_seconds", "How long a lock, a semaphore or a leadership was held.", "kind"),
	}
	conflicts = desc("transaction_conflicts_total", "How often a transaction had to run again here, because another one changed its rows.", "table")
	hung      = desc("callback_hung_seconds",
		"How long a callback has been running here since its context was cancelled, if that is more than a TTL.", "kind", "name")
)

func describeWork(ch chan<- *prometheus.Desc) {
	ch <- conflicts
	ch <- hung
	for _, d := range results {
		ch <- d
	}
	for _, d := range durations {
		ch <- d
	}
}

func collectWork(ch chan<- prometheus.Metric, rows []observe.Row) {
	for _, r := range rows {
		if r.What == observe.Conflicts {
			ch <- prometheus.MustNewConstMetric(conflicts, prometheus.CounterValue, float64(r.Results[observe.Failed]), r.Name)
			continue
		}
		for i, result := range resultNames[r.What] {
			ch <- prometheus.MustNewConstMetric(results[r.What], prometheus.CounterValue, float64(r.Results[i]), r.Name, result)
		}
		count, buckets := uint64(0), map[float64]uint64{}
		for i, n := range r.Buckets {
			count += n
			if i < len(observe.Bounds) {
				buckets[observe.Bounds[i].Seconds()] = count
			}
		}
		ch <- prometheus.MustNewConstHistogram(durations[r.What], count, float64(r.Micros)/1e6, buckets, r.Name)
	}
}

// collectHung reports the oldest hang of each recipe. They come in that order.
func collectHung(ch chan<- prometheus.Metric, hangs []observe.Hang) {
	seen := map[[2]string]bool{}
	for _, h := range hangs {
		if key := [2]string{h.Kind, h.Name}; !seen[key] {
			seen[key] = true
			ch <- prometheus.MustNewConstMetric(hung, prometheus.GaugeValue, h.Age.Seconds(), h.Kind, h.Name)
		}
	}
}

package meter

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/quorate/quorate/node/internal/files"
)

var (
	filesVersion  = desc("files_version", "The version of these files that this machine has; 0 if it has none.", "name")
	filesBehind   = desc("files_behind", "1 while this machine does not have the current version of these files.", "name")
	filesSize     = desc("files_size_bytes", "The size of this machine's version of these files.", "name")
	filesSent     = desc("files_sent_bytes_total", "Bytes of files that this node has sent to others since it started.")
	filesReceived = desc("files_received_bytes_total", "Bytes of files that this node has fetched since it started.")
)

func describeFiles(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{filesVersion, filesBehind, filesSize, filesSent, filesReceived} {
		ch <- d
	}
}

// collectFiles reports nothing if files are not in use.
func collectFiles(ch chan<- prometheus.Metric, rep *files.Replicator) {
	if rep == nil {
		return
	}
	all, counts := rep.States()
	for _, s := range all {
		ch <- prometheus.MustNewConstMetric(filesVersion, prometheus.GaugeValue, float64(s.Local), s.Name)
		ch <- prometheus.MustNewConstMetric(filesBehind, prometheus.GaugeValue, boolToFloat(s.Local != s.Newest), s.Name)
		ch <- prometheus.MustNewConstMetric(filesSize, prometheus.GaugeValue, float64(s.Size), s.Name)
	}
	if len(all) > 0 {
		ch <- prometheus.MustNewConstMetric(filesSent, prometheus.CounterValue, float64(counts.Sent))
		ch <- prometheus.MustNewConstMetric(filesReceived, prometheus.CounterValue, float64(counts.Received))
	}
}

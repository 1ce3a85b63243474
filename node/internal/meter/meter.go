// Package meter exports the Prometheus metrics of a node and its cluster. docs/alerts.md lists those to alert on.
package meter

import (
	"maps"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/observe"
	"github.com/quorate/quorate/internal/version"
	"github.com/quorate/quorate/node/internal/files"
	"github.com/quorate/quorate/node/internal/mask"
	"github.com/quorate/quorate/recipes"
)

// A State is a node's local state, which needs no request to read.
type State struct {
	Quorum   bool
	Leads    bool              // this member is the raft leader
	Problems []string          // their codes
	Events   map[string]uint64 // the number of events so far, by type
	Work     []observe.Row
	Hung     []observe.Hang
	Load     embed.Load // of the member; zero if there is none

	Proven         time.Time // the last successful quorum check; zero if there was none
	CertificateEnd time.Time // zero if there is none

	// These sizes are in bytes. A quota of 0 means that there is no member yet.
	DatabaseSize, DatabaseInUse, DatabaseQuota, DiskFree int64
}

// A Collector is a [prometheus.Collector] of one node.
type Collector struct {
	// Now returns the node's state.
	Now func() State
	// Client is nil while the node is still starting.
	Client func() *recipes.Client
	// Files may be nil.
	Files *files.Replicator
	// Mask hides rows' keys in the names of locks.
	Mask mask.Mask

	cluster clusterCache
}

func desc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("quorate_"+name, help, labels, nil)
}

var (
	buildInfo       = desc("build_info", "Always 1; its label is the version of Quorate.", "version")
	quorum          = desc("quorum", "1 if this node reaches a quorum of the voters on its write path.")
	quorumConfirmed = desc("quorum_proven_timestamp_seconds", "When this node last confirmed that quorum.")
	isLeader        = desc("leads", "1 if this member is the raft leader. Only the leader reports locks, queues, topics and schedules.")
	problems        = desc("problem", "1 for each problem of this node that peer status shows, by its code.", "code")
	events          = desc("events_total", "Events at this node since it started, by type.", "type")
	permits         = desc("write_places", "The admission limit of each lane: how many writes may be in flight. A large write counts several times.")
	permitsTaken    = desc("write_places_taken", "The share of the admission limit used by writes that are proposed and not yet applied.", "lane")
	writesWaiting   = desc("writes_waiting", "Writes waiting for admission.", "lane")
	writesRefused   = desc("writes_refused_total", "Writes that the member has rejected because it was overloaded.", "lane")
	certificate     = desc("certificate_end_timestamp_seconds", "When this node's certificates expire. They are renewed long before that time.")
	dbSize          = desc("database_size_bytes", "The size of the database file on this node.")
	dbInUse         = desc("database_in_use_bytes", "The part of the database file that is in use.")
	dbQuota         = desc("database_quota_bytes", "The size at which the cluster rejects writes.")
	disk            = desc("disk_free_bytes", "Free space of the disk with this node's data.")
)

// preregisteredEvents lists the event types whose counters are reported from the start, with the value 0. An
// alert would see no increase if a counter's first value were 1.
var preregisteredEvents = slices.AppendSeq([]string{
	"leader_changed",
	"quorum_lost",
	"session_lost",
	"lock_lost",
	"semaphore_lost",
	"leadership_lost",
	"check_failed",
}, maps.Keys(observe.Failures))

// Describe implements [prometheus.Collector].
func (c *Collector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{
		buildInfo, quorum, quorumConfirmed, isLeader, problems, events, permits, permitsTaken, writesWaiting, writesRefused, certificate, dbSize, dbInUse, dbQuota, disk,
	} {
		ch <- d
	}
	describeCluster(ch)
	describeFiles(ch)
	describeWork(ch)
}

// Collect implements [prometheus.Collector]. Without a quorum it waits up to two seconds, and then omits the
// cluster-wide metrics.
func (c *Collector) Collect(ch chan<- prometheus.Metric) {
	state := c.Now()
	gauge := func(d *prometheus.Desc, v float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
	}
	gauge(buildInfo, 1, version.Quorate)
	gauge(quorum, boolToFloat(state.Quorum))
	if !state.Proven.IsZero() {
		gauge(quorumConfirmed, unixSeconds(state.Proven))
	}
	gauge(isLeader, boolToFloat(state.Leads))
	codes := map[string]bool{}
	for _, code := range state.Problems {
		if !codes[code] {
			gauge(problems, 1, code)
		}
		codes[code] = true
	}
	for _, t := range preregisteredEvents {
		state.Events[t] += 0
	}
	for t, n := range state.Events {
		ch <- prometheus.MustNewConstMetric(events, prometheus.CounterValue, float64(n), t)
	}
	if len(state.Load.Classes) > 0 {
		gauge(permits, float64(state.Load.Permits))
	}
	for _, l := range state.Load.Classes {
		gauge(permitsTaken, float64(l.Taken), l.Name)
		gauge(writesWaiting, float64(l.Waiting), l.Name)
		ch <- prometheus.MustNewConstMetric(writesRefused, prometheus.CounterValue, float64(l.Refused), l.Name)
	}
	if !state.CertificateEnd.IsZero() {
		gauge(certificate, unixSeconds(state.CertificateEnd))
	}
	if state.DatabaseQuota > 0 {
		gauge(dbSize, float64(state.DatabaseSize))
		gauge(dbInUse, float64(state.DatabaseInUse))
		gauge(dbQuota, float64(state.DatabaseQuota))
		gauge(disk, float64(state.DiskFree))
	}
	collectFiles(ch, c.Files)
	collectWork(ch, state.Work)
	collectHung(ch, state.Hung)
	if client := c.Client(); state.Leads && client != nil {
		for _, m := range c.cluster.metrics(client, c.Mask) {
			ch <- m
		}
	}
}

func boolToFloat(yes bool) float64 {
	if yes {
		return 1
	}
	return 0
}

func unixSeconds(t time.Time) float64 { return float64(t.UnixMilli()) / 1000 }

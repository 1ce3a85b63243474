package embed

import (
	"slices"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
)

// metricPrefixes match the metric families that importing etcd's server registers
// in the default registry: those of etcd itself, of its gRPC server, and of its
// file descriptor monitor. They match no metric of Go's collectors or of the host
// program.
var metricPrefixes = []string{"etcd_", "grpc_server_", "os_fd_"}

// Gatherer is the default Prometheus registry narrowed to etcd's families, for
// a host that wants to serve them separately from its own metrics. etcd's
// metrics are global to the process: members in one process share them.
//
// Importing etcd registers them. Starting a member makes etcd add the two
// promhttp_metric_handler_ families that any use of promhttp.Handler adds; this
// package itself adds nothing to any registry.
func Gatherer() prometheus.Gatherer {
	return prometheus.GathererFunc(filterFamilies(isEtcdFamily, prometheus.DefaultGatherer.Gather))
}

// filterFamilies wraps gather, and drops the families whose names keep rejects.
func filterFamilies[F interface{ GetName() string }](keep func(string) bool, gather func() ([]F, error)) func() ([]F, error) {
	return func() ([]F, error) {
		all, err := gather()
		return slices.DeleteFunc(all, func(f F) bool { return !keep(f.GetName()) }), err
	}
}

func isEtcdFamily(name string) bool {
	return slices.ContainsFunc(metricPrefixes, func(p string) bool { return strings.HasPrefix(name, p) })
}

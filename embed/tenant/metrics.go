package tenant

import (
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/status"
)

// callMetrics counts the application's calls under the names that etcd's usual alerts and dashboards read.
type callMetrics struct {
	registry         *prometheus.Registry
	started, handled *prometheus.CounterVec
}

func newCallMetrics() callMetrics {
	labels := []string{"grpc_type", "grpc_service", "grpc_method"}
	c := callMetrics{
		registry: prometheus.NewRegistry(),
		started: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "grpc_server_started_total",
			Help: "Total number of RPCs started on the server.",
		}, labels),
		handled: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "grpc_server_handled_total", Help: "Total number of RPCs completed on the server, regardless of success or failure.",
		}, append(labels, "grpc_code")),
	}
	c.registry.MustRegister(c.started, c.handled)
	return c
}

// begin counts a call. The result counts its end.
func (c callMetrics) begin(kind, fullMethod string) func(error) {
	service, method, _ := strings.Cut(strings.TrimPrefix(fullMethod, "/"), "/")
	c.started.WithLabelValues(kind, service, method).Inc()
	return func(err error) { c.handled.WithLabelValues(kind, service, method, status.Code(err).String()).Inc() }
}

// Calls returns the counts of the application's gRPC and JSON calls, as grpc_server_started_total and
// grpc_server_handled_total.
func (ns *Namespace) Calls() prometheus.Gatherer { return ns.metrics.registry }

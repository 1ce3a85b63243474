//go:build linux && amd64

package main

import (
	"os"

	"github.com/prometheus/client_golang/prometheus"
)

// registries gives each simulated process its own default registry of metrics, by process ID. A registry waits for a
// goroutine while it holds its lock. With one shared registry, a process that died then would block each later start of
// etcd, on all machines. The map needs no lock, since one goroutine runs at a time.
type registries map[int]*prometheus.Registry

func (r registries) own() *prometheus.Registry {
	pid := os.Getpid()
	if r[pid] == nil {
		r[pid] = prometheus.NewRegistry()
	}
	return r[pid]
}

func (r registries) Register(c prometheus.Collector) error   { return r.own().Register(c) }
func (r registries) MustRegister(cs ...prometheus.Collector) { r.own().MustRegister(cs...) }
func (r registries) Unregister(c prometheus.Collector) bool  { return r.own().Unregister(c) }

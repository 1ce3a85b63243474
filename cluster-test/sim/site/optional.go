//go:build linux && amd64

package site

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"

	"github.com/quorate/quorate/cluster-test/app"
	"github.com/quorate/quorate/cluster-test/sim/plan"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/zookeeper"
)

// The options that add workloads or judges.
const (
	cron    = "cron"    // a job runs by a cron line in the zone of the plan
	ports   = "ports"   // locks are also taken through an application's ports, for etcd and for ZooKeeper
	backups = "backups" // the nodes copy their snapshots to a file server
)

// optionOf has the option that an optional workload or judge needs.
var optionOf = map[string]string{"cron": cron, "port-lock": ports, "zookeeper-lock": ports, "backups": backups}

// drawOptional adds a random few of these options, and those that the recipes of the plan need.
func drawOptional(p *plan.Plan) {
	r := rand.New(rand.NewPCG(p.Seed, 4))
	for _, o := range []struct {
		name  string
		oneIn int
	}{{cron, 2}, {ports, 8}, {backups, 4}} {
		needed := slices.ContainsFunc(p.Focus, func(recipe string) bool { return optionOf[recipe] == o.name })
		if r.IntN(o.oneIn) == 0 || needed {
			p.With = append(p.With, o.name)
		}
	}
}

// optionalRecipes are the workloads that the options of the plan add.
func (s *site) optionalRecipes() (names []string) {
	for _, w := range app.Optional {
		chosen := len(s.plan.Recipes) == 0 || slices.Contains(s.plan.Recipes, w.Name)
		if chosen && s.has(optionOf[w.Name]) {
			names = append(names, w.Name)
		}
	}
	return names
}

// nodeConfig is the configuration of a new process.
func (b *box) nodeConfig() node.Config {
	cfg := b.cfg
	if b.s.has(ports) {
		cfg.Apps = append(slices.Clone(cfg.Apps), app.WithPorts)
		cfg.ZooKeeper = zookeeper.Serve
	}
	if b.s.has(backups) {
		b.s.Share = filepath.Join(filepath.Dir(b.Dir), "share")
		os.Mkdir(b.s.Share, 0o700) // it stays from the first process on
		cfg.CopySnapshot = b.s.copyToShare()
	}
	return cfg
}

package etcdpatch

import (
	"fmt"
	"runtime/debug"
	"strings"

	"go.etcd.io/etcd/api/v3/version"
)

// The versions with which the corrections were tested. TestedVersion is that of etcd.
const (
	TestedVersion = "3.7.5"
	testedRaft    = "3.7.0"
	testedBolt    = "1.5.1"
)

// Linked compares the modules in this program with the tested ones.
type Linked struct {
	Untested   string // such as "etcd 3.7.9 (tested: 3.7.5)"; empty if all have the tested versions
	OtherMinor bool   // etcd has another minor version
}

// ReadLinked returns what this program is linked with.
func ReadLinked() Linked {
	var modules []*debug.Module
	if info, ok := debug.ReadBuildInfo(); ok {
		modules = info.Deps
	}
	return CompareLinked(version.Version, modules)
}

// CompareLinked is ReadLinked for given versions. etcd's server takes the version that it reports, and stores with its
// data, from its API module. A dependency may raise that module alone.
func CompareLinked(api string, modules []*debug.Module) (l Linked) {
	var untested []string
	compare := func(name, linked, tested string, replaced bool) {
		if replaced {
			untested = append(untested, fmt.Sprintf("%s %s with a replace directive", name, linked))
		} else if linked != tested {
			untested = append(untested, fmt.Sprintf("%s %s (tested: %s)", name, linked, tested))
		}
		if tested == TestedVersion && version.Cluster(linked) != version.Cluster(tested) {
			l.OtherMinor = true
		}
	}
	compare("etcd", api, TestedVersion, false)
	for _, m := range modules {
		linked, replaced := strings.TrimPrefix(m.Version, "v"), m.Replace != nil
		if replaced && m.Replace.Path == m.Path { // the directive only pins a version
			linked, replaced = strings.TrimPrefix(m.Replace.Version, "v"), false
		}
		switch m.Path {
		case "go.etcd.io/etcd/server/v3":
			if linked == "(devel)" { // go.work records no version
				untested = append(untested, "etcd's server "+api+" from a workspace")
			} else if linked != api || replaced {
				compare("etcd's server", linked, TestedVersion, replaced)
			}
		case "go.etcd.io/raft/v3":
			compare("raft", linked, testedRaft, replaced)
		case "go.etcd.io/bbolt":
			compare("bbolt", linked, testedBolt, replaced)
		}
	}
	l.Untested = strings.Join(untested, ", ")
	return l
}

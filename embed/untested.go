package embed

import (
	"fmt"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/version"

	"github.com/quorate/quorate/embed/internal/etcdpatch"
	"github.com/quorate/quorate/internal/problem"
)

// A program's go.mod can raise etcd to a version that lacks private fields which the member reads.

// UntestedEtcd describes what the member lacks in the etcd version that the program is linked with.
type UntestedEtcd struct {
	Missing     []string // the private fields
	LocksAtRisk bool     // a leader that was paused may expire leases early
	Tested      string   // the version of etcd that lacks nothing, such as "3.7.3"
}

// untested returns nil if the member lacks nothing.
func (m *Member) untested() *UntestedEtcd {
	if len(m.missingFields) == 0 {
		return nil
	}
	return &UntestedEtcd{Missing: slices.Clone(m.missingFields), LocksAtRisk: !m.private.CanGuardLeases(), Tested: etcdpatch.TestedVersion}
}

// CheckEtcdVersion refuses a program that is linked with another minor version of etcd than the tested one. Such a
// version may convert the data, so call it before opening any. The error wraps [ErrConfig].
func CheckEtcdVersion() error {
	linked := etcdpatch.ReadLinked()
	if !linked.OtherMinor {
		return nil
	}
	return problem.Refuse(ErrConfig, "etcd-untested", "this program is linked with "+linked.Untested,
		"another minor version of etcd may convert the data permanently, and its locks are untested; the data is unchanged", testedEtcdAdvice)
}

const testedEtcdAdvice = "build the program with the tested version: go get go.etcd.io/etcd/server/v3@v" + etcdpatch.TestedVersion +
	" go.etcd.io/etcd/api/v3@v" + etcdpatch.TestedVersion + "; to accept the risk, set Config.AllowUntestedEtcd"

// checkEtcd refuses an etcd with which two processes could hold one lock. Some fields can be found only in
// a server that has started, so it cannot be called earlier.
func (m *Member) checkEtcd() error {
	if m.private.CanGuardLeases() || m.cfg.AllowUntestedEtcd {
		return nil
	}
	return problem.Refuse(ErrConfig, "etcd-untested", fmt.Sprintf("this program is linked with etcd %s, in which locks are not safe", version.Version),
		"a leader that was paused could expire leases early, since this library cannot find "+strings.Join(m.missingFields, "; "),
		testedEtcdAdvice)
}

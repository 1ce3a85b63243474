package node

import (
	"errors"
	"fmt"
	"net/url"
	"slices"
	"time"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/problem"
)

const (
	// leaderlessGrace is how long an election may go on before Status shows a
	// problem.
	leaderlessGrace = 2 * time.Second
	// absentGrace is how long a majority of the voters may be unreachable before
	// that is a problem. It is the time needed to ask all of them.
	absentGrace = 300 * time.Millisecond
	// missingGrace is how long a member may be silent, while there is quorum, before that causes an
	// event. A restart takes less time. Status shows the silent member at once.
	missingGrace = 10 * time.Second
)

// earliest is a date in the past: a clock that shows an earlier date is wrong.
var earliest = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

// diagnose returns the problems that the facts show, never nil. It is pure, so that a table test
// can produce every problem.
func diagnose(f facts) []Problem {
	ps := []Problem{}
	add := func(p Problem) { ps = append(ps, p) }
	if f.dead != nil {
		p := Problem{Code: "member-dead", What: "the etcd member in this process has ended", Why: f.dead.Error(), Do: "restart this process; if it ends again, read the log from its first error on"}
		var e *Error
		if errors.As(f.dead, &e) {
			p.Why, p.Do = e.What+": "+e.Why, e.Do
		}
		add(p)
	}
	if f.phase != Stopped {
		ps = append(ps, f.missingFiles...)
		ps = append(ps, f.files...)
	}
	if f.holders != nil && f.phase != Stopped {
		add(Problem{Code: "restore-waits", What: "nothing is served until " + f.holders.UTC().Format(time.RFC3339), Why: "data is being restored, and somebody may hold a lock of the old data until then",
			Do: "wait; or restart the node to get its old data back, stop all programs that use it, and restore with --no-wait"})
	}
	if p, ok := f.noQuorum(); ok {
		add(p)
	}
	ps = append(ps, f.missingMembers()...)
	if p, ok := f.voterCutOff(); ok {
		add(p)
	}
	if f.running && f.phase != Stopped && f.member.SpaceLow {
		p := Problem{Code: "space-low", What: "writes are refused on this node",
			Why: fmt.Sprintf("the disk of its data directory has %d MiB free, less than the reserve of %d MiB; etcd would end when its log cannot be written", f.member.FreeBytes>>20, int64(minFreeBytes)>>20),
			Do:  "free space on that disk: df -h shows it; writes then resume automatically"}
		if f.member.FreeBytes >= minFreeBytes*9/8 {
			p.Why = fmt.Sprintf("the disk of its data directory has space, but its inodes are nearly used up: %d more files can be made; etcd would end when it cannot create another log file", f.member.FreeFiles)
			p.Do = "remove files on that disk, however small: df -i shows it; writes then resume automatically"
		}
		add(p)
	}
	if slices.Contains(f.member.Alarms, "NOSPACE") {
		add(Problem{Code: "quota-exceeded", What: "the cluster refuses writes",
			Why: fmt.Sprintf("its database reached the quota of %d MiB (%d MiB in use on this member)", f.member.Quota>>20, f.member.DBInUse>>20),
			Do:  fmt.Sprintf("delete what is not needed: once less than %d MiB are in use, writes go on by themselves within half a minute", embed.QuotaResume(f.member.Quota)>>20)})
	}
	if f.corrupt != nil || slices.Contains(f.member.Alarms, "CORRUPT") {
		why := "members disagree on the content of the same revision"
		if f.corrupt != nil {
			why = f.corrupt.Error()
		}
		add(Problem{Code: "data-corrupt", What: "the data of a member is damaged", Why: why,
			Do: fmt.Sprintf("run etcdctl --endpoints %s endpoint hashkv on each node; on the one that differs: peer join --give-up-data; it gets a copy of the data, and writes resume automatically", problem.Word((&url.URL{Scheme: "unix", Path: f.socket}).String()))})
	}
	if f.ttl < f.leastTTL {
		add(Problem{Code: "ttl-lengthened", What: fmt.Sprintf("the locks of a dead process are freed after %v, not after the TTL of %v", f.leastTTL, f.ttl), Why: "an etcd lease lasts at least 1.5 election timeouts",
			Do: fmt.Sprintf("set TTL to %v or more, or leave Timing at its default", f.leastTTL)})
	}
	if f.now.Before(earliest) {
		add(Problem{Code: "clock-wrong", What: "the clock of this machine shows " + f.now.UTC().Format("2006-01-02"), Why: "it was not set since the machine lost power", Do: "set the clock or start a time service; the node does not wait for the clock"})
	}
	if !f.certEnd.IsZero() && !f.now.Before(f.certEnd) {
		add(Problem{Code: "cert-expired", What: "this member's certificate expired on " + f.certEnd.UTC().Format(time.RFC3339), Why: "it could not be renewed, or the clock jumped", Do: "look for \"renew certificates\" in the log, and check the clock"})
	}
	if f.rigid && f.driver != nil && f.phase != Stopped {
		add(Problem{Code: "no-redirect", What: "if all machines get new addresses at once, they will not find each other", Why: "this program is linked with etcd " + f.member.Version + ", in which this library cannot find the connections between members",
			Do: "link the version of go.etcd.io/etcd/server/v3 that this library's go.mod names; until then, change the addresses of one machine at a time"})
	}
	if f.address != nil && f.phase != Stopped {
		add(*f.address)
	}
	if f.driver != nil && f.phase != Stopped {
		ps = append(ps, slices.DeleteFunc(slices.Clone(f.driver.Problems), needless)...)
		ps = append(ps, f.guestProblems()...)
		if p, ok := proxied(f.peerURLs(), f.proxyFor); ok {
			add(p)
		}
	}
	return append(append(ps, f.snapshots...), f.tls...)
}

func hexID(id uint64) string { return fmt.Sprintf("%x", id) }

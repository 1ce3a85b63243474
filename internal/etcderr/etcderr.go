// Package etcderr classifies etcd errors for the whole module: whether the write may have been applied, and whether a
// retry is useful.
//
// It also has the messages that HTTP and the commands share for overload, corruption and lack of space.
package etcderr

import (
	"errors"
	"strings"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/space"
)

// BusyProblem is the problem for an error of which Busy is true.
func BusyProblem() problem.Problem {
	return problem.Problem{
		Code: "busy",
		What: "the cluster is overloaded, and the request had no effect",
		Why:  "more writes arrive than its members can apply",
		Do:   "try again after a pause, or write less; peer status says what is slow",
	}
}

// CorruptProblem is the problem for an error of which Corrupt is true.
func CorruptProblem() problem.Problem {
	return problem.Problem{Code: "data-corrupt", What: "the cluster rejects all writes", Why: "the data of a member is corrupt",
		Do: "see what to do about it: peer status"}
}

// Full says what is full: "disk", "database" or "quota". It returns "" for all other errors. The
// problem keeps the code that err has.
func Full(err error) (string, problem.Problem) {
	var full, why, do string
	switch space.Cause(err) {
	case space.ErrDiskFull:
		full = "disk"
		why = "the disk of the member that serves this node is nearly full"
		do = "free space on that disk, or write on another machine; peer status names the disk"
	case space.ErrDatabaseFull:
		full = "database"
		why = "the cluster's database is full"
		do = space.Advice
	case space.ErrQuotaFull:
		full = "quota"
		why = "the application's quota is exceeded"
		do = "delete some of the application's data, or raise its quota; peer app ls shows both"
	default:
		return "", problem.Problem{}
	}
	p := problem.Problem{Code: "no-space", What: "the cluster rejects writes", Why: err.Error()}
	if own, ok := errors.AsType[*problem.Error](err); ok {
		p = own.Problem
	}
	if p.Code != "no-space" && p.Do != space.Advice {
		return full, p // it knows more, such as the directory
	}
	// The member's advice names the right disk, which in a pair may be that of the other machine.
	if refusal, ok := space.RefusalOf(err); ok && refusal.Do != "" {
		if refusal.Disk != space.OwnDisk {
			why = "a disk is nearly full"
		}
		p.Why, p.Do = why+": "+refusal.Why, refusal.Do
		return full, p
	}
	p.Do = do
	if !strings.Contains(p.Why, why) {
		p.Why = why + " (" + p.Why + ")"
	}
	return full, p
}

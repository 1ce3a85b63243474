package judge

import (
	"testing"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
)

func TestPlannedForgivesOnlyTheMaintainedMachine(t *testing.T) {
	const s = int64(time.Second)
	restart := history.Op{Kind: Maintenance, Items: []string{"n1"}, Call: 10 * s, Return: 20 * s}
	failure := func(process string, at int64) history.Op {
		return history.Op{Kind: Use, Process: process, Call: at, Return: at, Result: history.Unknown}
	}
	slow := func(process string) history.Op {
		return history.Op{Kind: Slow, Process: process, Call: 14 * s, Return: 15 * s}
	}
	for name, c := range map[string]struct {
		ops    []history.Op
		broken bool
	}{
		"on the machine":                {[]history.Op{failure("n1.2", 15*s)}, false},
		"on the machine, later":         {[]history.Op{failure("n1.2", 21*s)}, true},
		"on another machine":            {[]history.Op{failure("n2.1", 15*s)}, true},
		"on a busy host":                {[]history.Op{failure("n2.1", 15*s), slow("n3.1")}, false},
		"only the machine was too slow": {[]history.Op{failure("n2.1", 15*s), slow("n1.2")}, true},
	} {
		if v := Planned(append(c.ops, restart)); (len(v.Violations) > 0) != c.broken {
			t.Errorf("%s: %v", name, v.Violations)
		}
	}
}

package datadir

import (
	"errors"
	"testing"
	"time"

	"github.com/quorate/quorate/bootstrap/rules"
)

func TestPruneLeft(t *testing.T) {
	last := rules.Mark{Index: 9, Term: 2, Sum: 7}
	for name, tt := range map[string]struct {
		cluster                              uint64
		disputed, rolledBack, resumed, stays bool
	}{
		"the same history":        {cluster: 0xab},
		"another cluster":         {cluster: 0xcd, stays: true},
		"disputed data":           {cluster: 0xab, disputed: true, stays: true},
		"another history":         {cluster: 0xab, rolledBack: true, stays: true},
		"removed by others later": {cluster: 0xab, resumed: true, stays: true},
	} {
		d := Dir{Path: t.TempDir()}
		writeFiles(t, "data", d.join(memberName, "member", "snap", "db"))
		err := errors.Join(d.SetDisputed(tt.disputed), d.SetRetention(rules.RetainRemoved), d.MarkLeft(last))
		if tt.resumed {
			err = errors.Join(err, d.SetRetention(rules.RetainRemoved))
		}
		err = errors.Join(err,
			d.Retain(tt.cluster, time.Now()),
			d.PruneLeft(0xab, func(m rules.Mark) bool { return m == last && !tt.rolledBack }),
			d.PruneLeft(0xab, func(rules.Mark) bool { return true }), // the evidence of a rollback does not last
		)
		if retained := d.RetainedNames(); err != nil || (len(retained) == 1) != tt.stays {
			t.Errorf("%s: retained %v; %v", name, retained, err)
		}
	}
}

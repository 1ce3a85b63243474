package judge

import (
	"testing"
	"time"
	_ "time/tzdata"

	"github.com/quorate/quorate/cluster-test/history"
)

func TestCalendar(t *testing.T) {
	halfPastTwo := func(from string, slots ...string) []history.Op {
		return ops(op("plan", Daily, 1, 1, name("Europe/Berlin"), n(int64(150*time.Minute)), value(from), items(slots...)))
	}
	const spring, autumn = "2027-03-27T12:00:00Z", "2027-10-30T12:00:00Z"
	runCases(t, Calendar, []testCase{
		{"right after the missing hour", halfPastTwo(spring, "2027-03-28T01:00:00.000000000Z", "2027-03-29T00:30:00.000000000Z"), ""},
		{"left out with that hour", halfPastTwo(spring, "2027-03-29T00:30:00.000000000Z"), ruleOnceADay},
		{"in the first of two hours", halfPastTwo(autumn, "2027-10-31T00:30:00.000000000Z", "2027-11-01T01:30:00.000000000Z"), ""},
		{"in both", halfPastTwo(autumn, "2027-10-31T00:30:00.000000000Z", "2027-10-31T01:30:00.000000000Z"), ruleOnceADay},
	})
}

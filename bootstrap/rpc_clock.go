package bootstrap

import (
	"net/http"
	"time"
)

// clockAhead returns by how much the clock of a server is surely ahead of ours; negative if it is behind. date is the
// header Date of its answer, which has whole seconds. The server read its clock between sent and got, so neither a slow
// network nor a pause of either process counts as a difference.
func clockAhead(date string, sent, got time.Time) time.Duration {
	theirs, err := http.ParseTime(date)
	switch {
	case err != nil:
		return 0
	case theirs.After(got):
		return theirs.Sub(got)
	}
	return min(theirs.Add(time.Second).Sub(sent), 0)
}

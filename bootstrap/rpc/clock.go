package rpc

import (
	"net/http"
	"time"
)

// clockAhead returns a lower bound of a server's clock offset, negative if it is behind. date is its Date header, in
// whole seconds. The server read its clock between sent and got, so neither latency nor a process pause counts.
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

package schedule

import (
	"encoding/json"
	"net/url"
	"strings"
	"time"
)

// root is the prefix of all schedules' keys. The keys are a stored format: each build reads what older ones wrote.
const root = "/quorate/v1/sched/"

func dueKey(name string) string    { return root + url.PathEscape(name) + "/due" }
func lastKey(name string) string   { return root + url.PathEscape(name) + "/last" }
func clocksKey(name string) string { return root + url.PathEscape(name) + "/clocks" }

// A cursor records the last due time and the one expected next. If the schedule now computes a different next time, its
// times were changed.
type cursor struct {
	Version int       `json:"v"`
	After   time.Time `json:"after"` // the due time of the last run, or when the schedule was first seen
	Next    time.Time `json:"next,omitzero"`
}

// lastRun describes the most recently started run.
type lastRun struct {
	Version   int       `json:"v"`
	Slot      time.Time `json:"slot"`
	Triggered bool      `json:"triggered,omitempty"`
	By        string    `json:"by"` // the owner of the process
	Began     time.Time `json:"began"`
	Ended     time.Time `json:"ended,omitzero"`
	Error     string    `json:"error,omitempty"`
	Failures  int       `json:"failures,omitempty"` // consecutive failed runs, including this one if it has failed
	Overrun   string    `json:"overrun,omitempty"`  // ID of its item, while the job runs past its time limit
}

const maxErrorLen = 500 // bytes

func truncateError(s string) string { return strings.ToValidUTF8(s[:min(len(s), maxErrorLen)], "") }

func encode(v any) string {
	b, err := json.Marshal(v)
	if err != nil {
		panic(err) // only a time beyond the year 9999 does not encode
	}
	return string(b)
}

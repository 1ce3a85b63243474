package events

import (
	"strings"
	"time"
)

// A Crash has the facts of the event "crashed".
type Crash struct {
	Reboot    bool      `json:"reboot"`     // the whole machine is known to have gone down
	LastAlive time.Time `json:"last_alive"` // an idle node writes nothing, so this is only a lower bound
}

// detectCrash returns the event "crashed", unless the node that wrote the last record has shut down gracefully.
func detectCrash(last record, cfg JournalConfig) (Event, bool) {
	crash := Crash{LastAlive: last.Time}
	if cfg.Alive.After(last.Time) {
		crash.LastAlive = cfg.Alive
	}
	how := killedText + ", or has crashed"
	bootUnknown := cfg.Boot == "" || cfg.Boot == UnknownBoot
	switch {
	case last.Type == "stopped" || last.Boot == "":
		return Event{}, false
	case bootUnknown && !cfg.BootedAt.After(crash.LastAlive): // a clock without a battery may hide a boot
		how = killedText + ", or its machine lost power"
	case bootUnknown || last.Boot != cfg.Boot:
		how, crash.Reboot = "its machine lost power, or was reset", true
	}
	text := "the node did not shut down gracefully: " + how + lastAliveText + crash.LastAlive.Format(time.RFC3339)
	return Event{Type: "crashed", Text: text, Crash: &crash}, true
}

// The journals of version 1.5 have the facts of a crash only in these words.
const (
	killedText    = "its process was killed"
	lastAliveText = "; it still ran at "
)

func (e Event) crash() Crash {
	if e.Crash != nil {
		return *e.Crash
	}
	_, text, _ := strings.Cut(e.Text, lastAliveText)
	at, _ := time.Parse(time.RFC3339, text)
	return Crash{Reboot: !strings.Contains(e.Text, killedText), LastAlive: at}
}

// ProcessCrashed reports whether e is a crash that is not known to have affected the whole machine.
func (e Event) ProcessCrashed() bool { return e.Type == "crashed" && !e.crash().Reboot }

// LastAlive returns when the node last surely ran before the event "crashed". Of other events it returns the time.
func (e Event) LastAlive() time.Time {
	if at := e.crash().LastAlive; e.Type == "crashed" && !at.IsZero() && at.Before(e.Time) {
		return at
	}
	return e.Time
}

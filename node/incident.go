package node

import (
	"time"

	"github.com/quorate/quorate/node/internal/incident"
)

// An Incident is a period in which one machine had a fault, according to its own journal and those of its peers.
// Problems that overlap, or follow each other within 30 s, are one incident. A problem that may last for weeks, such as
// a certificate that expires soon, is a separate one. A graceful restart is no incident if it takes less than 30 s and
// no peer reports the node missing.
type Incident struct {
	Machine string    `json:"machine"`      // the name of the machine that had the fault
	Start   time.Time `json:"start"`        // when it was first noticed, by the clock of the machine that noticed it
	End     time.Time `json:"end,omitzero"` // zero if it has not ended

	// Unseen reports that no machine saw it begin. Start is then the last time that the node is known to have run.
	Unseen bool `json:"unseen,omitempty"`

	// Causes lists up to 32 causes. The first is data corruption, or else the problem that the machine reported for
	// longest, or else that a peer reported. The others follow by time.
	Causes []IncidentCause `json:"causes"`
}

// An IncidentCause is one problem that a machine reported during an [Incident].
type IncidentCause struct {
	Time   time.Time `json:"time"`
	Code   string    `json:"code"`    // of a problem; or "crashed" or "stopped"
	Text   string    `json:"text"`    // for display
	SeenBy string    `json:"seen_by"` // the name of the machine whose journal has it
}

func incidentsOf(all []incident.Incident) []Incident {
	return append([]Incident{}, convert(all, func(in incident.Incident) Incident {
		return Incident{Machine: in.Machine, Start: in.Start, End: in.End, Unseen: in.Unseen,
			Causes: convert(in.Causes, func(c incident.Cause) IncidentCause { return IncidentCause(c) })}
	})...)
}

package node

import (
	"time"

	"github.com/quorate/quorate/node/internal/incident"
)

// An Incident is a time in which something was wrong with one machine, as the journals show it. What other
// machines have seen of that machine is part of it. Problems that overlap, or follow each other within 30 s, are one
// incident. A problem that may stand for weeks, such as a certificate that ends soon, is one of its own. A
// restart in order is none, if it takes less than 30 s and no other machine misses the node.
type Incident struct {
	Machine string    `json:"machine"`      // the name of the machine that had the fault
	Start   time.Time `json:"start"`        // when it was first noticed, by the clock of the machine that noticed it
	End     time.Time `json:"end,omitzero"` // zero if it has not ended

	// Unseen says that no machine saw it begin. Start is then the last time at which the node surely ran.
	Unseen bool `json:"unseen,omitempty"`

	// Causes has each cause that was seen, up to 32. The first is damage to its data, or else what the machine has
	// said of itself for the longest time, or else what another has. The others follow by time.
	Causes []IncidentCause `json:"causes"`
}

// An IncidentCause is one thing that a machine has said during an [Incident].
type IncidentCause struct {
	Time   time.Time `json:"time"`
	Code   string    `json:"code"`    // of a problem; or "crashed" or "stopped"
	Text   string    `json:"text"`    // for people
	SeenBy string    `json:"seen_by"` // the name of the machine whose journal has it
}

func incidentsOf(all []incident.Incident) []Incident {
	return append([]Incident{}, convert(all, func(in incident.Incident) Incident {
		return Incident{Machine: in.Machine, Start: in.Start, End: in.End, Unseen: in.Unseen,
			Causes: convert(in.Causes, func(c incident.Cause) IncidentCause { return IncidentCause(c) })}
	})...)
}

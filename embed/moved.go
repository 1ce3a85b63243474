package embed

import (
	"github.com/quorate/quorate/embed/clientslot"
	"github.com/quorate/quorate/embed/memberdir"
)

// These names have moved to the packages memberdir and clientslot.
type (
	AtRest        = memberdir.AtRest
	Kept          = memberdir.Kept
	SnapshotFacts = memberdir.SnapshotFacts
	Seat          = clientslot.Slot
	Uplink        = clientslot.Uplink
)

// So have these.
var (
	CheckSnapshot  = memberdir.CheckSnapshot
	CheckVersion   = memberdir.CheckVersion
	FreeBytes      = memberdir.FreeBytes
	NextRevision   = memberdir.NextRevision
	ReadAtRest     = memberdir.ReadAtRest
	RevisionAtRest = memberdir.RevisionAtRest
	TakeSnapshot   = memberdir.ImportSnapshot
	NewSeat        = clientslot.New
	NewUplink      = clientslot.NewUplink
)

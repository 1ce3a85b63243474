package env

import (
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/embed/memberdir"
	"github.com/quorate/quorate/node/internal/datadir"
)

// CorruptionWALTail is the kind of corruption that the state file records after an automatic recovery from a corrupt
// WAL tail.
const CorruptionWALTail = "wal-tail"

// SalvageSoleMember returns what is left of the stopped member's data, if its WAL is corrupt, its database is intact,
// and its cluster has no other member. Otherwise it returns nil.
func SalvageSoleMember(dir datadir.Dir, s rules.State) *memberdir.Remains {
	if !s.Member || s.Superseded != nil {
		return nil
	}
	remains, _ := dir.LiveData().Salvage() // the member's start reports what cannot be read
	if remains == nil || !remains.SoleMember(s.ID) {
		return nil
	}
	return remains
}

// MayRecoverWAL reports whether healing is on, and the state file names no other machine.
func MayRecoverWAL(cfg Config, s rules.State) bool {
	hasCofounders := s.Pledge != nil && len(s.Pledge.Founders) > 1
	wasAdmitted := s.RaftID != 0
	knowsOthers := len(s.Peers) > 0 || hasCofounders || wasAdmitted
	return s.Member && !cfg.NoHeal && !knowsOthers
}

// FindRecoverableWAL returns the data with which the node recovers automatically. It returns nil if the WAL is intact,
// or if an operator must decide.
func FindRecoverableWAL(cfg Config, dir datadir.Dir, s rules.State) *memberdir.Remains {
	if !MayRecoverWAL(cfg, s) {
		return nil
	}
	remains := SalvageSoleMember(dir, s)
	if remains == nil || !remains.TailOnly {
		return nil
	}
	return remains
}

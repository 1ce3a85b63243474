package pairer

import (
	"cmp"
	"errors"

	"github.com/quorate/quorate/embed/memberdir"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/datadir"
)

// checkSpace fails if no new member could start while this node's data is retained.
func (pr *Pairer) checkSpace() error {
	if why, do := pr.Dir.CheckSpace(datadir.SpaceNeeded{Log: memberdir.NewWALSpace()}); why != "" {
		return problem.Refuse(ErrPairing, "disk-full",
			"there is not enough space for other data on this machine, so nothing was changed", why+", for a new WAL", do+", then run the command again")
	}
	return nil
}

// checkVolumes fails if the files or snapshots could not be retained with this node's data, or return with it.
func (pr *Pairer) checkVolumes() error {
	missing, ok := errors.AsType[*problem.Error](cmp.Or(pr.CheckFilesMounted(), pr.Dir.CheckMounted(pr.Dir.Snapshots())))
	if !ok {
		return nil
	}
	return problem.Refuse(errors.Join(ErrPairing, missing), missing.Code, missing.What+", so nothing was changed", missing.Why, missing.Do)
}

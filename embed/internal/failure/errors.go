package failure

import (
	"errors"

	"github.com/quorate/quorate/internal/disk"
	"github.com/quorate/quorate/internal/space"
)

// The sentinel errors of package embed, for errors.Is. Each comes in a *problem.Error that says what is wrong, why, and
// what to do next.
var (
	ErrConfig         = errors.New("configuration is refused")
	ErrStopped        = errors.New("member is stopped")
	ErrRestartProcess = errors.New("member died in this process")
	ErrDirInUse       = disk.ErrInUse
	ErrDir            = errors.New("data directory cannot be used")
	ErrDamaged        = errors.New("data is corrupt")
	ErrOtherMember    = errors.New("data belongs to another member")
	ErrVersion        = errors.New("data was written by a newer version")
	ErrPortInUse      = errors.New("address is in use")
	ErrSocket         = errors.New("socket path cannot be used")
	ErrAuthRefused    = errors.New("etcd's own users and roles are not supported")
	ErrRemoved        = errors.New("member was removed from the cluster")
	ErrFatal          = errors.New("member died")
	ErrNoAnswer       = errors.New("no member of the cluster is reachable")
	ErrGoverned       = errors.New("etcd clients may not change the member list")
	ErrSnapshot       = errors.New("snapshot cannot be used")
	ErrNoSpace        = space.ErrDiskFull
)

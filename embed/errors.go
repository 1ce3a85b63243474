package embed

import (
	"github.com/quorate/quorate/embed/internal/failure"
	"github.com/quorate/quorate/embed/router"
)

// The sentinel errors of this package, for errors.Is. Each comes in a
// *problem.Error that says what is wrong, why, and what to do next.
var (
	ErrConfig         = failure.ErrConfig         // configuration is refused
	ErrStopped        = failure.ErrStopped        // the member is stopped
	ErrRestartProcess = failure.ErrRestartProcess // member died in this process
	ErrDirInUse       = failure.ErrDirInUse       // another process uses the directory
	ErrDir            = failure.ErrDir            // data directory cannot be used
	ErrDamaged        = failure.ErrDamaged        // data is corrupt
	ErrOtherMember    = failure.ErrOtherMember    // data belongs to another member
	ErrVersion        = failure.ErrVersion        // data was written by a newer version
	ErrPortInUse      = failure.ErrPortInUse      // address is in use
	ErrSocket         = failure.ErrSocket         // socket path cannot be used
	ErrAuthRefused    = failure.ErrAuthRefused    // etcd's own users and roles are not supported
	ErrRemoved        = failure.ErrRemoved        // member was removed from the cluster
	ErrFatal          = failure.ErrFatal          // member died
	ErrNoAnswer       = failure.ErrNoAnswer       // no member of the cluster is reachable
	ErrGoverned       = failure.ErrGoverned       // etcd clients may not change the member list
	ErrSnapshot       = failure.ErrSnapshot       // snapshot cannot be used

	// ErrNoSpace means that a disk is full or nearly so. It wraps etcd's own error for
	// a full database, so code that handles etcd's error also handles this one.
	ErrNoSpace = failure.ErrNoSpace

	// ErrNoMember means that a call's context was done before a member occupied the [router.Router].
	ErrNoMember = router.ErrNoMember
)

// A CorruptError is a cause of an error that wraps ErrDamaged. It has the part of the advice that precedes the recovery.
type CorruptError = failure.CorruptError

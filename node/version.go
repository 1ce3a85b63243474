package node

import "github.com/quorate/quorate/internal/version"

// QuorateVersion returns the version of this library, such as "1.0.0", whatever program links it.
func QuorateVersion() string { return version.Quorate }

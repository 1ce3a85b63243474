//go:build !linux

package recipes

import (
	"net"
	"time"
)

// readSilence reports no silence, so a request to a dead machine ends when TCP gives up.
func readSilence(*net.TCPConn, bool) time.Duration { return 0 }

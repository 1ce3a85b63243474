package command

import (
	"os"
	"path/filepath"
	"slices"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node"
)

// strandedLooks is how many seconds an unreachable node keeps running.
const strandedLooks = 5

// stranded counts the seconds for which the node has been unreachable because its socket's
// directory was removed. The node may lack the permission to recreate that directory. But systemd
// recreates a RuntimeDirectory= at each start, so the daemon exits and lets systemd restart it.
// Without systemd a restart would not help, so the daemon keeps running.
type stranded int

func (s *stranded) look(socket string, now node.Status) error {
	at := slices.IndexFunc(now.Problems, func(p node.Problem) bool { return p.Code == "socket-gone" })
	if at < 0 || !slices.Contains(filepath.SplitList(os.Getenv("RUNTIME_DIRECTORY")), filepath.Dir(socket)) {
		*s = 0
		return nil
	}
	if *s++; *s < strandedLooks {
		return nil
	}
	p := now.Problems[at]
	p.Do = "no action is needed: systemd creates the socket's directory when it restarts the node"
	return &coded{codeError, &problem.Error{Problem: p}}
}

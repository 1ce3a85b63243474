package node

import (
	"errors"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/node/internal/datadir"
)

// What to do about lost data depends on what the member does not know.
func TestAdvice(t *testing.T) {
	lost := &Error{Problem: Problem{Code: "data-damaged", Do: "check the disk; move it aside and restore a snapshot"}, Err: embed.ErrDamaged}
	for _, tt := range []struct {
		cfg  Config
		want string
	}{
		{Config{}, "check the disk; if the data is lost, there is no snapshot beside it: restore a copy from elsewhere: peer snapshot restore FILE --data-dir '/a b'; " +
			"to begin with nothing: peer reset --data-dir '/a b'"},
		{Config{Join: []string{"10.0.0.1"}, WALDir: "/fast"}, "check the disk; if the data is lost, peer reset --data-dir '/a b' --wal-dir /fast and start it again: " +
			"the node comes back as a new one and gets a copy of the data; do so on one node at a time"},
	} {
		n := &Node{cfg: tt.cfg, dir: datadir.Dir{Path: "/a b", WAL: tt.cfg.WALDir}, state: bootstrap.State{ID: "0123456789abcdef", Ports: bootstrap.Ports{Raft: 7}}}
		n.runner = &memberRunner{n: n}
		var got *Error
		if err := n.withAdvice(lost); !errors.As(err, &got) || !errors.Is(err, embed.ErrDamaged) || got.Do != tt.want {
			t.Errorf("got\n%v\nwant\n%s", err, tt.want)
		}
	}
}

// In a user namespace, as of a unit with PrivateUsers=, no membership helps.
func TestJoinGroup(t *testing.T) {
	for err, want := range map[error]string{syscall.EPERM: "as a member of SocketGroup", syscall.EINVAL: "this process's own group"} {
		if do := joinGroup(&os.PathError{Op: "lchown", Path: "x", Err: err}); !strings.Contains(do, want) {
			t.Errorf("after %v: %s", err, do)
		}
	}
}

package node

import (
	"errors"
	"testing"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/node/internal/core"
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
		dir := datadir.Dir{Path: "/a b", WAL: tt.cfg.WALDir}
		var got *Error
		if err := core.WithAdvice(*tt.cfg.inner(), dir, lost); !errors.As(err, &got) || !errors.Is(err, embed.ErrDamaged) || got.Do != tt.want {
			t.Errorf("got\n%v\nwant\n%s", err, tt.want)
		}
	}
}

//go:build unix

package embed_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/testenv"
)

// etcd dies while it replays its WAL, and keeps a lock for which a later step of the start waits. Its goroutines stay,
// so that happens in a child.
func TestStartFailsIfEtcdDiesWithLock(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, os.Args[0])
	cmd.Env = append(os.Environ(), childEnv+"=stuck", dirEnv+"="+testenv.ShortDir(t))
	if out, err := cmd.CombinedOutput(); err != nil || !strings.HasPrefix(string(out), "no space: true, locked: true") {
		t.Errorf("%v: %s", err, out)
	}
}

func startStuck(dir string) {
	c := embed.Config{Name: "a", Dir: dir, PeerURL: "http://127.0.0.1:1", ListenURL: "http://127.0.0.1:0", NoFsync: true, MinFreeBytes: -1}
	first := embed.StartWithStuckEtcd(c)
	_, second := embed.Start(context.Background(), c)
	fmt.Printf("no space: %t, locked: %t\n%v\n%v\n", errors.Is(first, embed.ErrNoSpace), errors.Is(second, embed.ErrRestartProcess), first, second)
}

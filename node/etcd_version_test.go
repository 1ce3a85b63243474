package node_test

import (
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/version"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
)

// It is not parallel, since it changes the version of all members in the process.
func TestOtherEtcdVersion(t *testing.T) {
	defer func(tested string) { version.Version = tested }(version.Version)
	ctx := testContext(t, time.Minute)
	cfg := node.Config{DataDir: testenv.ShortDir(t), EtcdConfig: noFsync}

	version.Version = "3.8.0"
	_, err := node.Start(ctx, cfg)
	if !errors.Is(err, node.ErrConfig) || !strings.Contains(err.Error(), "go get") || strings.Contains(err.Error(), "reset") {
		t.Errorf("another minor version: %v", err)
	}
	if _, err := node.Restore(ctx, cfg, "any"); !errors.Is(err, node.ErrConfig) {
		t.Errorf("a restore with another minor version: %v", err)
	}
	if files := must(os.ReadDir(cfg.DataDir)); len(files) > 0 {
		t.Errorf("it has written %v", files)
	}

	version.Version = "3.7.99"
	n := must(node.Start(ctx, cfg))
	defer n.Close()
	if err := n.Ready(ctx); err != nil {
		t.Fatal(err)
	}
	if s := n.Status(); !strings.HasPrefix(s.Etcd.Untested, "etcd 3.7.99 ") || len(s.Problems) > 0 {
		t.Errorf("a patch release is %q, with the problems %v", s.Etcd.Untested, s.Problems)
	}
}

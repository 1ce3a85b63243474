package node_test

import (
	"bytes"
	"errors"
	"log/slog"
	"math/bits"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
)

// A 32-bit process refuses a large quota at the first start, and only warns once it has data.
func TestLargeDatabaseOn32Bit(t *testing.T) {
	const is32Bit = bits.UintSize == 32
	ctx := testContext(t, time.Minute)
	small := node.Config{DataDir: testenv.ShortDir(t), EtcdConfig: noFsync}
	large := small
	large.Database = 4 << 30
	n, err := node.Start(ctx, large)
	if err == nil {
		n.Close()
	}
	if errors.Is(err, node.ErrConfig) != is32Bit {
		t.Fatalf("the first start: %v", err)
	}
	must(node.Start(ctx, small)).Close()

	var log bytes.Buffer
	large.Logger = slog.New(slog.NewTextHandler(&log, nil))
	n = must(node.Start(ctx, large))
	quota := n.Status().Etcd.Quota
	n.Close()
	if strings.Contains(log.String(), "32-bit") != is32Bit || quota != large.Database {
		t.Errorf("the quota is %d, and the log: %s", quota, &log)
	}
}

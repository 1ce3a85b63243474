package embed

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/etcderr"
)

// trialSecret is the value of all puts that checkErrors makes.
const trialSecret = "a secret value"

// checkErrors checks that the errors which package etcderr takes for proof that nothing was written are such proof.
func (c *trialCluster) checkErrors(ctx context.Context) error {
	m := c.members[0]
	client := m.Client()
	put, err := client.Put(ctx, "k", trialSecret)
	if err != nil {
		return err
	}
	if _, err := client.Compact(ctx, put.Header.Revision); err != nil {
		return err
	}
	var errs []error
	for want, ops := range map[error][]clientv3.Op{
		rpctypes.ErrEmptyKey:        {clientv3.OpPut("", trialSecret)},
		rpctypes.ErrDuplicateKey:    {clientv3.OpPut("k", trialSecret)},
		rpctypes.ErrKeyNotFound:     {clientv3.OpPut("absent", "", clientv3.WithIgnoreValue())},
		rpctypes.ErrLeaseNotFound:   {clientv3.OpPut("leased", trialSecret, clientv3.WithLease(7))},
		rpctypes.ErrTooManyOps:      slices.Repeat([]clientv3.Op{clientv3.OpGet("k")}, int(m.srv.Cfg.MaxTxnOps)),
		rpctypes.ErrRequestTooLarge: {clientv3.OpPut("large", string(make([]byte, m.srv.Cfg.MaxRequestBytes)))},
		rpctypes.ErrCompacted:       {clientv3.OpGet("k", clientv3.WithRev(1))},
		rpctypes.ErrFutureRev:       {clientv3.OpGet("k", clientv3.WithRev(math.MaxInt32))},
	} {
		// A valid put comes first, so that a partially applied transaction is detected.
		_, err := client.Txn(ctx).Then(append([]clientv3.Op{clientv3.OpPut("k", trialSecret)}, ops...)...).Commit()
		if !errors.Is(err, want) || !etcderr.NoEffect(err) || m.srv.KV().Rev() != put.Header.Revision {
			errs = append(errs, fmt.Errorf("got %v at revision %d, want %v at revision %d", err, m.srv.KV().Rev(), want, put.Header.Revision))
		}
	}
	return errors.Join(errs...)
}

// checkRedaction checks the log that the members have written, in which every request counts as slow.
func (c *trialCluster) checkRedaction(context.Context) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	for line := range strings.Lines(c.log.String()) {
		if strings.Contains(line, trialSecret) {
			return fmt.Errorf("a value is in the log: %.300s", line)
		}
	}
	if !strings.Contains(c.log.String(), "(redacted)") {
		return errors.New("etcd logs no request under the known keys")
	}
	return nil
}

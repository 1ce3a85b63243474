package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/quorate/quorate/cluster-test/host"
	"github.com/quorate/quorate/cluster-test/rig"
)

// bootAfterTakeOver boots a sole voter whose learner has taken over, while its switch port does not forward yet. Under the
// unit's sandbox too, the node must notice the boot and wait. The check replaces the cluster by one of two hosts.
func (f *fleet) bootAfterTakeOver(ctx context.Context) (string, error) {
	lost, survivor, err := f.formPair(ctx)
	if err != nil {
		return "", err
	}
	if err := errors.Join(host.Cut(lost), lost.Forward(false)); err != nil {
		return "", err
	}
	defer lost.Forward(true)
	if _, err := until(ctx, survivor, "peer take-over --lost "+lost.Name+" >/dev/null && echo took over", "took over"); err != nil {
		return "", err
	}
	if _, err := survivor.Run(ctx, `peer wait-ready --quorum --timeout 1m
systemd-run --quiet --unit holder peer lock primary -- sh -c 'touch /run/held; exec sleep 600'`); err != nil {
		return "", err
	}
	defer survivor.Run(ctx, "systemctl stop holder")
	if _, err := until(ctx, survivor, "ls /run/held", "/run/held"); err != nil {
		return "", err
	}

	lost.OwnUptime = true
	defer func() { lost.OwnUptime = false }()
	if err := lost.On(ctx); err != nil {
		return "", err
	}
	out, err := lost.Run(ctx, `
nsenter --target $(systemctl show --property MainPID --value peer) --mount test -e /proc/uptime || echo hidden
! peer lock primary --timeout 5s -- true || echo BROKEN: it has granted the lock again
! peer kv put order 1 --timeout 3s || echo BROKEN: it has accepted a write`)
	if err != nil || strings.Contains(out, "BROKEN") {
		return "", errors.Join(err, fmt.Errorf("%s, alone after its boot: %s", lost.Name, out))
	}
	if err := lost.Forward(true); err != nil {
		return "", err
	}
	_, err = until(ctx, lost, "peer member ls | grep "+lost.Name, "learner")
	return fmt.Sprintf("%s waited and rejoined; /proc/uptime hidden from it: %v", lost.Name, strings.Contains(out, "hidden")), err
}

// formPair stops the cluster, and forms one with a single voter on the first two hosts.
func (f *fleet) formPair(ctx context.Context) (voter, learner *host.Host, err error) {
	if err := f.each(func(h *host.Host) error { _, err := h.Run(ctx, "systemctl stop peer"); return err }); err != nil {
		return nil, nil, err
	}
	pair := f.hosts[:2]
	script := fmt.Sprintf(`peer reset --data-dir /var/lib/peer
sed -i -e 's/^cluster: .*/cluster: pair/' -e 's/^join: .*/join: [%s, %s]\nvoters: 1/' /etc/peer/peer.yaml
systemctl start peer
peer wait-ready --quorum --timeout 2m`, pair[0].Addr, pair[1].Addr)
	if err := rig.All(pair, func(h *host.Host) error { _, err := h.Run(ctx, script); return err }); err != nil {
		return nil, nil, err
	}
	line, err := until(ctx, pair[0], "peer member ls", "learner")
	if err != nil {
		return nil, nil, err
	}
	voter, learner = pair[0], pair[1]
	if strings.Contains(line, voter.Name) {
		voter, learner = learner, voter
	}
	_, err = until(ctx, learner, "peer snapshot save - >/dev/null && echo replicated", "replicated")
	return voter, learner, err
}

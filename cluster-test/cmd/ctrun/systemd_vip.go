package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/quorate/quorate/cluster-test/host"
)

const (
	// No host is in the subnet of the virtual IP until the check gives it an address there, as a DHCP server would.
	vipSubnet  = "10.96.0."
	vipAddress = vipSubnet + "100"
	vipTTL     = 3 * time.Second // the default

	vipJournal = "journalctl --boot --unit peer-vip@web --output short-unix"
	vipTaken   = "this machine acquired the virtual IP"
	vipGiven   = "this machine released the virtual IP"
)

// vipBoot enables peer-vip@web, and boots all hosts before their network is there.
func (f *fleet) vipBoot(ctx context.Context) (string, error) {
	err := f.each(func(h *host.Host) error {
		_, err := h.Run(ctx, "echo VIP="+vipAddress+" >/etc/peer/vip-web.conf; systemctl enable peer-vip@web")
		return err
	})
	if err := errors.Join(err, host.Cut(f.hosts...)); err != nil {
		return "", err
	}
	if err := f.each(func(h *host.Host) error { return h.On(ctx) }); err != nil {
		return "", err
	}
	said, err := until(ctx, f.hosts[0], "peer status", "no machine has the virtual IP")
	for i, h := range f.hosts {
		_, waits := until(ctx, h, vipJournal, "waits for a device")
		err = errors.Join(err, waits, h.AddAddress(fmt.Sprintf("%s%d/24", vipSubnet, i+1)))
	}
	_, held := f.vipHolder(ctx, nil)
	return said, errors.Join(err, held)
}

// vipMoves upgrades, stops and kills the holder.
func (f *fleet) vipMoves(ctx context.Context) (string, error) {
	var said []string
	for _, move := range []struct {
		name, script string
		from         string // the line in the holder's journal with which the address goes
		limit        time.Duration
	}{
		{"upgrade", "dpkg --install peer_*.deb", vipGiven, vipTTL / 3},
		{"stop", "systemctl stop peer-vip@web", vipGiven, vipTTL / 3},
		{"kill", "systemctl kill --kill-whom=main --signal=KILL peer-vip@web", "status=9/KILL", 2 * vipTTL},
	} {
		took, err := f.vipMove(ctx, move.script, move.from)
		if err == nil && (took < 0 || took > move.limit) {
			err = fmt.Errorf("another host had the address after %v, and the limit is %v", took, move.limit)
		}
		if err != nil {
			return "", fmt.Errorf("%s: %w", move.name, err)
		}
		said = append(said, fmt.Sprintf("%s %.3f s", move.name, took.Seconds()))
	}
	return strings.Join(said, ", "), nil
}

// vipMove runs a script on the holder, and returns the time from that line of its journal until another host holds.
func (f *fleet) vipMove(ctx context.Context, script, from string) (time.Duration, error) {
	_, stand := until(ctx, f.hosts[0], "peer election show web | grep -c ^waits", "2")
	was, err := f.vipHolder(ctx, nil)
	if err := errors.Join(stand, err, f.whole(ctx)); err != nil {
		return 0, err
	}
	began := time.Now()
	if _, err := was.Run(ctx, script); err != nil {
		return 0, err
	}
	next, err := f.vipHolder(ctx, was)
	if err != nil {
		return 0, err
	}
	gone, goneErr := vipLogged(ctx, was, began, from)
	back, backErr := vipLogged(ctx, next, began, vipTaken)
	_, err = was.Run(ctx, "systemctl start peer-vip@web")
	return back.Sub(gone), errors.Join(goneErr, backErr, err)
}

// vipLogged returns when the unit first logged that text since then. All hosts have this machine's clock.
func vipLogged(ctx context.Context, h *host.Host, since time.Time, text string) (time.Time, error) {
	line, err := until(ctx, h, fmt.Sprintf("%s --since @%.3f", vipJournal, float64(since.UnixMilli())/1e3), text)
	if err != nil {
		return time.Time{}, err
	}
	seconds, err := strconv.ParseFloat(strings.Fields(line)[0], 64)
	return time.UnixMicro(int64(seconds * 1e6)), err
}

// vipHolder waits until exactly one host has the address, and that is not the one in but.
func (f *fleet) vipHolder(ctx context.Context, but *host.Host) (*host.Host, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for {
		var holders []*host.Host
		for _, h := range f.hosts {
			if routes, _ := os.ReadFile(h.Path("/proc/1/net/fib_trie")); strings.Contains(string(routes), vipAddress+"\n") {
				holders = append(holders, h)
			}
		}
		if len(holders) == 1 && holders[0] != but {
			return holders[0], nil
		}
		select {
		case <-time.After(50 * time.Millisecond):
		case <-ctx.Done():
			return nil, fmt.Errorf("no new host alone has the address; %d have it: %w", len(holders), context.Cause(ctx))
		}
	}
}

// vipLeavesNode demands that peer-vip@ starts no node that was stopped, or has ended with 78. It then disables the
// unit.
func (f *fleet) vipLeavesNode(ctx context.Context) (string, error) {
	_, err := f.hosts[0].Run(ctx, `
stays_down() {
	started=$(systemctl show --property ExecMainStartTimestampMonotonic peer)
	systemctl restart peer-vip@web
	dpkg --install peer_*.deb
	sleep 5 # RestartSec is 2 s
	test "$started" = "$(systemctl show --property ExecMainStartTimestampMonotonic peer)"
}
trap "sed -i 's/^clutser:/cluster:/' /etc/peer/peer.yaml; systemctl start peer" EXIT
systemctl stop peer
stays_down
sed -i 's/^cluster:/clutser:/' /etc/peer/peer.yaml
systemctl start peer || true
test "$(systemctl show --property ExecMainStatus --value peer)" = 78
stays_down
`)
	_, stand := until(ctx, f.hosts[0], "peer election show web | grep -c ^waits", "2")
	return "and is a candidate again when the node is back", errors.Join(err, stand, f.whole(ctx), f.each(func(h *host.Host) error {
		_, err := h.Run(ctx, "systemctl disable --now peer-vip@web")
		return err
	}))
}

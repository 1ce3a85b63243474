package main

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"

	"github.com/quorate/quorate/cluster-test/host"
	"github.com/quorate/quorate/cluster-test/rig"
)

const applianceUnit = "/etc/systemd/system/acme.service"

var pairingCode = regexp.MustCompile(`\b\w{4}-\w{4}-\w{4}\b`)

// appliance runs examples/appliance on two hosts, under the unit that docs/appliance.md shows. It pairs the hosts and
// cuts their power. After the boot the page must answer at the virtual IP, which takes all three capabilities.
func (f *fleet) appliance(ctx context.Context) (string, error) {
	boxes := f.hosts[:2]
	if err := f.installAppliance(ctx, boxes); err != nil {
		return "", err
	}
	invitation, err := boxes[0].Run(ctx, "acme setting set password tulip-42 --secret; acme setting set address "+vipAddress+"/24; acme invite")
	if err != nil {
		return "", err
	}
	if _, err := boxes[1].Run(ctx, "acme accept "+pairingCode.FindString(invitation)+" --give-up-data; acme wait-ready --quorum"); err != nil {
		return "", err
	}
	if err := host.Cut(boxes...); err != nil {
		return "", err
	}
	if err := rig.All(boxes, func(h *host.Host) error { return h.On(ctx) }); err != nil {
		return "", err
	}
	login := base64.StdEncoding.EncodeToString([]byte("admin:tulip-42"))
	getPage := fmt.Sprintf(`timeout 5 bash -c 'exec 3<>/dev/tcp/%[1]s/80 && printf "GET / HTTP/1.0\r\nHost: %[1]s\r\nAuthorization: Basic %[2]s\r\n\r\n" >&3 && cat <&3'`, vipAddress, login)
	if _, err := until(ctx, f.hosts[2], getPage, "200 OK"); err != nil {
		return "", err
	}
	// Each box restarts by itself with a new binary, and then releases the maintenance lock.
	err = rig.All(boxes, func(h *host.Host) error {
		_, installErr := h.Run(ctx, "cp acme /usr/bin/acme.new; mv /usr/bin/acme.new /usr/bin/acme")
		_, err := until(ctx, h, "acme events --since 1h", "maintenance unlock")
		return errors.Join(installErr, err)
	})
	if err != nil {
		return "", err
	}
	// The reset runs as root, and must leave nothing that the unit's user cannot open.
	_, err = boxes[1].Run(ctx, `
acme wait-ready --quorum
acme leave --force
systemctl stop acme
acme reset --erase --data-dir /var/lib/acme/quorate --yes
systemctl start acme
acme wait-ready --quorum
`)
	return "paired, serves its page at the virtual IP, updates itself, and starts after a factory reset", err
}

// installAppliance builds the product and starts it on the boxes. It takes the ports of peer, and the name of the
// product of an earlier check, so both must go.
func (f *fleet) installAppliance(ctx context.Context, boxes []*host.Host) error {
	dir, err := source(ctx)
	if err != nil {
		return err
	}
	page, err := os.ReadFile(filepath.Join(dir, "docs/appliance.md"))
	if err != nil {
		return err
	}
	unit, err := host.File(host.Blocks(string(page)), applianceUnit)
	if err != nil {
		return err
	}
	if err := run(ctx, dir, "env", "CGO_ENABLED=0", "go", "build", "-trimpath", "-o", filepath.Join(f.give, "acme"), "./examples/appliance"); err != nil {
		return err
	}
	return rig.All(boxes, func(h *host.Host) error {
		putErr := h.Put(applianceUnit, []byte(unit), 0o644)
		_, err := h.Run(ctx, `
systemctl disable --now peer
rm -rf /etc/systemd/system/acme.service.d /var/lib/acme /usr/local/bin/acme
install -m 0755 acme /usr/bin/acme
useradd --system acme
systemctl enable --now acme
acme wait-ready --quorum || { journalctl --no-pager --unit acme --lines 20; false; }
`)
		return errors.Join(putErr, err)
	})
}

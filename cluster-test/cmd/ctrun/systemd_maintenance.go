package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/cluster-test/host"
	"github.com/quorate/quorate/cluster-test/rig"
)

const (
	updateScript = "/usr/local/sbin/nightly-update"
	unlockUnit   = "peer-maintenance-unlock"
	countHolders = `echo "holders: $(peer status -o json | grep -c '"maintenance"')"`
)

// publishPackage makes the package "widget" of that VERSION the only one in the host's apt repository. Its installation
// fails while /etc/interrupt exists.
const publishPackage = `
mkdir -p /srv/repo /srv/widget/DEBIAN
cd /srv
printf 'Package: widget\nVersion: %s\nArchitecture: all\nMaintainer: Quorate\nDescription: a test\n' $VERSION >widget/DEBIAN/control
printf '#!/bin/sh\ntest ! -e /etc/interrupt\n' >widget/DEBIAN/postinst
chmod 755 widget/DEBIAN widget/DEBIAN/postinst
dpkg-deb --build widget repo/widget.deb
cd repo
{ cat ../widget/DEBIAN/control; echo "Filename: ./widget.deb"; stat -c 'Size: %s' widget.deb; echo "SHA256: $(sha256sum <widget.deb | cut -c-64)"; } >Packages
echo 'deb [trusted=yes] file:/srv/repo ./' >/etc/apt/sources.list
`

// unattendedUpdate runs the script of docs/upgrading.md for three nights. In the first there is nothing to install. In the
// second, the update of the first host is interrupted. In the third all hosts run it at once, and the first host's product
// is broken for a while.
func (f *fleet) unattendedUpdate(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	first, others := f.hosts[0], f.hosts[1:]
	if err := f.installUpdater(ctx); err != nil {
		return "", err
	}
	if _, err := first.Run(ctx, updateScript+"\ntest -z \"$(peer events --since 1h | grep 'maintenance lock')\""); err != nil {
		return "", fmt.Errorf("with nothing to install: %w", err)
	}

	if err := f.each(func(h *host.Host) error { _, err := h.Run(ctx, publishPackage, "VERSION=2"); return err }); err != nil {
		return "", err
	}
	_, err := first.Run(ctx, "touch /etc/interrupt /etc/broken\nif "+updateScript+"; then false; fi\nrm /etc/interrupt")
	if err != nil {
		return "", err
	}

	if err := f.each(func(h *host.Host) error { _, err := h.Run(ctx, "systemd-run "+updateScript); return err }); err != nil {
		return "", err
	}
	if err := first.AwaitOff(ctx); err != nil {
		return "", err
	}
	if err := first.On(ctx); err != nil { // it returns only if the unit does not delay the boot
		return "", err
	}
	if _, err := until(ctx, first, "peer wait-ready --quorum; sleep 10; peer status", first.Name+" has held the maintenance lock"); err != nil {
		return "", fmt.Errorf("while the product is broken: %w", err)
	}
	var down atomic.Int32
	said, err := f.writing(ctx, f.hosts[:1], election, func() error {
		if _, err := first.Run(ctx, "rm /etc/broken"); err != nil {
			return err
		}
		return rig.All(others, func(h *host.Host) error {
			if err := h.AwaitOff(ctx); err != nil {
				return err
			}
			defer down.Add(-1)
			if down.Add(1) > 1 {
				return errors.Join(errors.New("two hosts are down at once"), h.On(ctx))
			}
			return h.On(ctx)
		})
	})
	if err != nil {
		return "", err
	}
	return "three reboots; " + said, f.checkUpdated(ctx)
}

// checkUpdated demands that all hosts have the new package, and that the unit releases only the lock of an earlier boot.
func (f *fleet) checkUpdated(ctx context.Context) error {
	err := f.each(func(h *host.Host) error {
		_, installErr := until(ctx, h, "dpkg-query --show --showformat '${Version} ${db:Status-Status}' widget", "2 installed")
		_, err := until(ctx, h, countHolders, "holders: 0")
		return errors.Join(installErr, err)
	})
	if err != nil {
		return err
	}
	_, err = f.hosts[0].Run(ctx, "peer maintenance lock\nsystemctl start --wait "+unlockUnit+"\npeer maintenance unlock 2>&1 | grep 'is released'")
	return err
}

func (f *fleet) installUpdater(ctx context.Context) error {
	dir, err := source(ctx)
	if err != nil {
		return err
	}
	page, err := os.ReadFile(filepath.Join(dir, "docs/upgrading.md"))
	if err != nil {
		return err
	}
	blocks := host.Blocks(string(page))
	at := slices.IndexFunc(blocks, func(b host.Block) bool { return strings.Contains(b.Code, "# "+updateScript) })
	if at < 0 {
		return errors.New("docs/upgrading.md does not show " + updateScript)
	}
	return f.each(func(h *host.Host) error {
		putErr := h.Put(updateScript, []byte(blocks[at].Code), 0o755)
		_, err := h.Run(ctx, publishPackage+`
dpkg -i widget.deb
mkdir /etc/systemd/system/$UNIT.service.d
printf '[Service]\nEnvironment="HEALTH_CHECK=test ! -e /etc/broken"\n' >/etc/systemd/system/$UNIT.service.d/health.conf
systemctl enable $UNIT
`, "VERSION=1", "UNIT="+unlockUnit)
		return errors.Join(putErr, err)
	})
}

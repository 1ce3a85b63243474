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

// publishPackage makes the packages "widget" and "libwidget" of that VERSION the only ones in the host's apt repository.
// The former needs exactly that version of the latter, and a package that is new in each version, as a kernel does. Its
// configuration fails while /etc/interrupt exists, and it hangs before its unpacking if /etc/hang exists.
const publishPackage = `
mkdir -p /srv/repo
cd /srv/repo
: >Packages
for name in libwidget image-$VERSION widget; do
	dir=/srv/$name/DEBIAN
	mkdir -p -m 755 $dir
	printf 'Package: %s\nVersion: %s\nArchitecture: all\nMaintainer: Quorate\nDescription: a test\n' $name $VERSION >$dir/control
	if [ $name = widget ]; then
		echo "Depends: libwidget (= $VERSION), image-$VERSION" >>$dir/control
		printf '#!/bin/sh\nif rm /etc/hang 2>/dev/null; then echo unpacking >/run/widget; sleep 600; fi\n' >$dir/preinst
		printf '#!/bin/sh\ntest ! -e /etc/interrupt\n' >$dir/postinst
		chmod 755 $dir/preinst $dir/postinst
	fi
	dpkg-deb --build /srv/$name $name.deb
	{ cat $dir/control; echo "Filename: ./$name.deb"; stat -c 'Size: %s' $name.deb; echo "SHA256: $(sha256sum <$name.deb | cut -c-64)"; echo; } >>Packages
done
echo 'deb [trusted=yes] file:/srv/repo ./' >/etc/apt/sources.list
`

// unattendedUpdate runs the script of docs/unattended-updates.md for several nights. In the first there is nothing to install. Then
// updates are paused, the last host loses power while it unpacks, and the update of the first host is interrupted. At last
// all hosts run the script at once, and the first host's product is broken for a while.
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
	if err := f.pauseUpdates(ctx); err != nil {
		return "", fmt.Errorf("while updates are paused: %w", err)
	}
	if err := cutWhileUnpacking(ctx, others[len(others)-1]); err != nil {
		return "", fmt.Errorf("cut the power during an update: %w", err)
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

// pauseUpdates pauses before the script starts, and while it waits for the lock. Neither run may install anything, or
// leave a lock behind.
func (f *fleet) pauseUpdates(ctx context.Context) error {
	updater, holder := f.hosts[0], f.hosts[1]
	for _, step := range []struct {
		on           *host.Host
		script, want string
	}{
		{updater, "peer kv put updates/paused audit\n" + updateScript + "\npeer kv del updates/paused", "updates are paused: audit"},
		{holder, "peer maintenance lock 2>&1", "holds"},
		{updater, "systemd-run --unit paused sh -c '" + updateScript + " >/run/paused 2>&1' 2>&1", "paused"},
		{updater, "cat /run/paused", "waiting: "},
		{holder, "peer kv put updates/paused later\npeer maintenance unlock 2>&1", "released"},
		{updater, "cat /run/paused", "is released"},
		{updater, "peer kv del updates/paused\ndpkg-query --show --showformat 'widget ${Version}' widget", "widget 1"},
	} {
		if _, err := until(ctx, step.on, step.script, step.want); err != nil {
			return err
		}
	}
	return nil
}

// cutWhileUnpacking leaves h with a half-installed package. Its unit releases the lock after the boot.
func cutWhileUnpacking(ctx context.Context, h *host.Host) error {
	if _, err := h.Run(ctx, "touch /etc/hang\nsystemd-run "+updateScript); err != nil {
		return err
	}
	if _, err := until(ctx, h, "cat /run/widget", "unpacking"); err != nil {
		return err
	}
	if err := errors.Join(host.Cut(h), h.On(ctx)); err != nil {
		return err
	}
	_, err := until(ctx, h, "peer wait-ready --quorum\n"+countHolders, "holders: 0")
	return err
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
	page, err := os.ReadFile(filepath.Join(dir, "docs/unattended-updates.md"))
	if err != nil {
		return err
	}
	blocks := host.Blocks(string(page))
	at := slices.IndexFunc(blocks, func(b host.Block) bool { return strings.Contains(b.Code, "# "+updateScript) })
	if at < 0 {
		return errors.New("docs/unattended-updates.md does not show " + updateScript)
	}
	return f.each(func(h *host.Host) error {
		putErr := h.Put(updateScript, []byte(blocks[at].Code), 0o755)
		_, err := h.Run(ctx, publishPackage+`
dpkg -i *.deb
mkdir /etc/systemd/system/$UNIT.service.d
printf '[Service]\nEnvironment="HEALTH_CHECK=test ! -e /etc/broken"\n' >/etc/systemd/system/$UNIT.service.d/health.conf
systemctl enable $UNIT
`, "VERSION=1", "UNIT="+unlockUnit)
		return errors.Join(putErr, err)
	})
}

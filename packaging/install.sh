#!/bin/sh
# Installs or upgrades peer on this machine, as root. Nothing is started, but a node that
# runs is restarted; a configuration that is there stays.
set -e
umask 022 # the node runs as its own user
cd "$(dirname "$0")"
rm -f /usr/bin/peer # which may run
# Set all modes: the tarball may have been unpacked under a strict umask too.
find usr -type d | while read -r dir; do mkdir -p "/$dir"; done
find usr ! -type d | while read -r file; do
	if [ -L "$file" ]; then
		cp -Pf "$file" "/$file"
	elif [ -x "$file" ] || [ "$file" = usr/bin/peer ]; then
		install -m 755 "$file" "/$file"
	else
		install -m 644 "$file" "/$file"
	fi
done
mkdir -p /etc/peer
[ -e /etc/peer/peer.yaml ] || cp /usr/share/peer/peer.yaml /etc/peer/
systemd-sysusers peer.conf
systemd-tmpfiles --create peer.conf
if [ -d /run/systemd/system ]; then
	systemctl daemon-reload
	# The virtual IPs go first: a holder needs its node to hand its addresses over.
	failed=
	systemctl try-restart 'peer-vip@*.service' || failed=yes
	systemctl try-restart peer.service
	[ -z "$failed" ]
fi
echo "peer is installed: fill in /etc/peer/peer.yaml, then see /usr/share/doc/peer/systemd/README.md"

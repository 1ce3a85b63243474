#!/bin/bash
# record-v2.sh ETCD writes v2-keys.tar.gz: the data directory of an etcd 3.4 with keys of the v2 API, some in the
# snapshot of that store and some only in the log. It needs etcdctl 3.4, and uses the ports 23790 and 23800 on loopback.
set -eu
out=$PWD/v2-keys.tar.gz
cd "$(mktemp -d)"; trap 'rm -rf "$PWD"' EXIT
"$1" --data-dir data --enable-v2 --snapshot-count 20 --listen-client-urls http://127.0.0.1:23790 --advertise-client-urls http://127.0.0.1:23790 \
  --listen-peer-urls http://127.0.0.1:23800 --initial-advertise-peer-urls unix://127.0.0.1:0 --initial-cluster default=unix://127.0.0.1:0 2>log &
pid=$!
v2() { ETCDCTL_API=2 etcdctl --endpoints http://127.0.0.1:23790 "$@"; }
v3() { ETCDCTL_API=3 etcdctl --endpoints 127.0.0.1:23790 --command-timeout 15s --dial-timeout 15s "$@"; }
{
  v3 put /1/v3 1; v2 set /old/config 1; v2 set /gone/a/b 1; v2 mkdir /empty
  until ls data/member/snap/*.snap; do v3 put /1/v3 1; done
  v2 rm --recursive /gone; v2 set /late/leader 1; v2 rm --with-value 2 /late/leader || true
  v2 set /brief 1; v2 rm /brief; v2 mk --in-order /queue 1; v3 get /1/v3
} >/dev/null 2>&1
kill $pid; wait $pid 2>/dev/null || true
rm -f data/member/wal/*.tmp; truncate -s 64K data/member/wal/*.wal # the rest is zeros
tar czf "$out" --owner 0 --group 0 data

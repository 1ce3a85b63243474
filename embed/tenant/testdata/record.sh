#!/bin/bash
# record.sh ETCD writes etcd-VERSION.tar.gz: the data directory of that etcd after a kill, an earlier snapshot, and
# what the etcd answered last. It needs etcdctl, and uses the ports 23790 and 23800 on loopback.
set -eu
out=$PWD/etcd-$("$1" --version | sed -n 's/^etcd Version: \([0-9]*\.[0-9]*\).*/\1/p').tar.gz
cd "$(mktemp -d)"; trap 'rm -rf "$PWD"' EXIT
late=$("$1" --help 2>&1 | grep -q backend-batch-interval && echo --backend-batch-interval=1h || true) # so the log is ahead
"$1" --data-dir data --listen-client-urls http://127.0.0.1:23790 --advertise-client-urls http://127.0.0.1:23790 --listen-peer-urls http://127.0.0.1:23800 \
  --initial-advertise-peer-urls unix://127.0.0.1:0 --initial-cluster default=unix://127.0.0.1:0 $late 2>log &
pid=$!
e() { ETCDCTL_API=3 etcdctl --endpoints 127.0.0.1:23790 --command-timeout 15s --dial-timeout 15s "$@"; }
{
  e put a 1; e put gone 1; e put a 2; e compact 3; e del gone
  lease=$(e lease grant 3600 | cut -d' ' -f2); e put --lease "$lease" leased 1
  e snapshot save snapshot.db
  e user add root:root; e user grant-role root root || true; e user add guest:guest; e auth enable
  e --user root:root put a 3; e --user root:root defrag
  e --user guest:guest put forbidden 1 || true
  lease=$(e --user root:root lease grant 7200 | cut -d' ' -f2); e --user root:root put --lease "$lease" last 1
} >/dev/null 2>&1
e --user root:root get '' --from-key -w json >answer.json
kill -KILL $pid; wait $pid 2>/dev/null || true
rm data/member/wal/*.tmp; truncate -s 64K data/member/wal/*.wal # the rest is zeros
tar czf "$out" --owner 0 --group 0 data snapshot.db answer.json

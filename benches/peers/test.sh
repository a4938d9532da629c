#!/bin/bash
# Tests the comparison itself: it measures, leaves nothing behind, and reports failures. The first run needs Maven Central.
set -uo pipefail
cd "$(dirname "$0")/../.." || exit
out=$(mktemp -d)
trap 'rm -rf "$out"' EXIT
failed=0
check() { if [ "$2" = "$3" ]; then echo "ok: $1"; else echo "FAILED: $1: got $2, expected $3"; failed=1; fi; }   # NAME ACTUAL EXPECTED
left() { find "$out/tmp" /dev/shm -maxdepth 1 -name 'quorate-bench-*' -user "$(id -un)" 2>/dev/null | wc -l; }
rows() { grep -E "$1" "$out/peers.jsonl" | grep -cE "${2:-.}"; }
export PARTS=peers QUICK=1 OUT=$out TMPDIR=$out/tmp
run() { dev/bench.sh --systems "$@" >"$out/log" 2>&1; }
refused() { check "$1" "$? $(grep -c "^FAILED: .*$2" "$out/log")" "1 1"; }   # NAME MESSAGE

before=$(left)
run nothing
refused "an unknown system is refused" "Unknown system"
run microraft
check "a short run succeeds" $? 0
check "two rows of figures and one of syncs" "$(rows '"system":"MicroRaft"')" 3
check "all rates are above zero" "$(rows '"ops_per_s":[1-9]')" 2
run quorate,clojure,edn,microraft --turns 3 --n 16
check "systems take turns" $? 0
check "each has one row, with latencies" "$(rows '"ops_per_s":[1-9]' '"p50_us":[1-9]')" 4
check "the engine's syncs are counted" "$(rows '"quorate engine"' '"durability"')" 1
run aeron,microraft --turns 3
refused "a system that is busy while idle takes no turns" "Aeron polls"
run microraft+MICRORAFT_FORCE=no --only-syncs
refused "a system that does not sync is detected" "no majority had it on disk"
PEERS_JVM=-Xmx1k run microraft --no-syncs
refused "a node that does not start is a failure" "ended"
timeout -s TERM 30 dev/bench.sh --systems microraft --seconds 60 >"$out/log" 2>&1
check "a terminated run ends" $? 124
check "no directory is left behind" "$(left)" "$before"
exit "$failed"

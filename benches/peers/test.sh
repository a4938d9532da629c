#!/bin/bash
# Tests the comparison itself: it measures, leaves nothing behind, and reports failures. The first run needs Maven Central.
set -uo pipefail
cd "$(dirname "$0")/../.." || exit
out=$(mktemp -d)
trap 'rm -rf "$out"' EXIT
failed=0
check() { if [ "$2" = "$3" ]; then echo "ok: $1"; else echo "FAILED: $1: got $2, expected $3"; failed=1; fi; }   # NAME ACTUAL EXPECTED
left() { find "$out" /dev/shm -maxdepth 1 -name 'quorate-peers-*' -user "$(id -un)" 2>/dev/null | wc -l; }
run() { benches/peers/run.sh --quick --dir "$out" --out "$out/rows" "$@" >"$out/log" 2>&1; }

before=$(left)
benches/peers/run.sh --only nothing --out "$out/rows" >"$out/log" 2>&1
check "an unknown system is refused" $? 2
run --only microraft --seconds 1
check "a short run succeeds" $? 0
check "two rows of figures and one of syncs" "$(grep -c '"system":"MicroRaft"' "$out/rows")" 3
check "all rates are above zero" "$(grep -c '"ops_per_s":[1-9]' "$out/rows")" 2
run --only quorate,clojure,edn,microraft --turns 3 --n 16
check "systems take turns" $? 0
check "each has one row, with latencies" "$(grep -c '"ops_per_s":[1-9].*"p50_us":[1-9]' "$out/rows")" 4
check "the engine's syncs are counted" "$(grep -c '"quorate engine","variant":"durability"' "$out/rows")" 1
run --only aeron,microraft --turns 3
check "a system that is busy while idle takes no turns" $? 2
run --only microraft+MICRORAFT_FORCE=no --only-syncs
check "a system that does not sync is detected" $? 1
check "and the message says so" "$(grep -c 'no majority had it on disk' "$out/log")" 1
PEERS_JVM=-Xmx1k run --only microraft --no-syncs
check "a node that does not start is a failure" $? 1
timeout -s TERM 15 benches/peers/run.sh --quick --only microraft --seconds 60 --dir "$out" --out "$out/rows" >"$out/log" 2>&1
check "a terminated run ends" $? 124
sleep 2
check "no directory is left behind" "$(left)" "$before"
exit "$failed"

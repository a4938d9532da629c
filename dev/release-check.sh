#!/usr/bin/env bash
# Runs the long checks that precede a release: dev/release-check.sh [PART...]. A failure does not stop the others.
# The output of each is in target/release-check. The last line is "N passed, N failed".
set -uo pipefail
cd "$(dirname "$0")/.." || exit
# shellcheck source=dev/releases.sh
. dev/releases.sh

# Each line is a part and the arguments of one `make`.
checks() {
    cat <<END
seeds sim PROFILE=long SEEDS=2000
$(printf 'seeds sim PROFILE=long SEEDS=1000 %s=1\n' PARTITIONS SPLITS OPERATOR QUEUES CLIENTS LIVENESS UPGRADES)
seeds sim PROFILE=long SEEDS=200 SPACE=1
mutants mutants PROFILE=long
fuzz fuzz
torture torture MINUTES=30
torture soak
torture partitions
torture growth
torture memory
disks powercut LEVEL=1
disks powercut LEVEL=2
disks powercut PARTITIONS=4
disks full
disks eio
disks damage
models model
models history
models churn
clients test-clients
clients scale
http openapi
http test-console
upgrades upgrade FROM=$(last_release)
upgrades test-released
dependencies dependencies
integrations test-integrations
packages jar
packages test-packages
deployments test-deployments
platforms dist
platforms test-platforms
END
}

mapfile -t parts < <(checks | cut -d' ' -f1 | uniq)
[ $# -gt 0 ] || set -- "${parts[@]}"
for part; do
    [[ " ${parts[*]} " == *" $part "* ]] || { echo "There is no part $part. Choose from: ${parts[*]}." >&2; exit 2; }
done

# Make passes its variables on, and PARTS means something else to other targets.
unset MAKEFLAGS PARTS
mkdir -p target/release-check
passed=0
failed=0
for part; do
    while read -ra arguments; do
        log=target/release-check/$(IFS=-; echo "${arguments[*]}").log
        began=$SECONDS
        printf '%s: make %s ... ' "$part" "${arguments[*]}"
        if make "${arguments[@]}" >"$log" 2>&1 </dev/null; then
            echo "passed in $((SECONDS - began)) s"
            passed=$((passed + 1))
            [ "$part" != dependencies ] || cat "$log"
        else
            echo "FAILED; see $log"
            tail -n 20 "$log"
            failed=$((failed + 1))
        fi
    done < <(checks | sed -n "s/^$part //p")
done
echo "$passed passed, $failed failed"
[ $failed -eq 0 ]

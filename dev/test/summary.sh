#!/usr/bin/env bash
# Reports the results in the given directories of target/tests. The last line is "N passed, N failed, N skipped".
set -uo pipefail
shopt -s nullglob

results=$(cat -- "${@/%//results}") || exit
with() { awk -F'\t' -v status="$1" '$1 == status' <<<"$results"; }
# CI installs every tool. Only what the kernel or a container forbids, such as loop devices, may be skipped there.
[ -z "${QUORATE_CI:-}" ] || results=$(sed -E 's/^skipped(\t.*not installed)/failed\1/' <<<"$results")

printf '\nSlowest tests (all durations are in %s):\n' "$(realpath --relative-to=. "$1")/results"
sort -t$'\t' -k2,2nr <<<"$results" | awk -F'\t' 'NR <= 5 { printf "%7.1f s  %s\n", $2 / 1000, $3 }'
if [ -n "$(with skipped)" ]; then
    printf '\nSkipped:\n'
    with skipped | awk -F'\t' '{ print "  " $3 ": " $4 }'
fi
if [ -n "$(with failed)" ]; then
    for run; do
        for failure in "$run"/failures/*; do
            echo
            head -n 60 "$failure" | cut -c1-400
        done
    done
    # CI services often show only the end of the output.
    printf '\nFailed (make test ONLY=NAME runs one again):\n'
    with failed | awk -F'\t' '{ print "  " $3 " " $4 }'
fi
awk -F'\t' '{ n[$1]++ } END { printf "\n%d passed, %d failed, %d skipped\n", n["passed"], n["failed"], n["skipped"]
                              exit n["failed"] > 0 || n["passed"] == 0 }' <<<"$results"

#!/usr/bin/env bash
# Reports the results in the given directories of target/tests. The last line is "N passed, N failed, N skipped".
set -uo pipefail
shopt -s nullglob

results=$(cat -- "${@/%//results}") || exit
with() { awk -F'\t' -v status="$1" '$1 == status' <<<"$results"; }
# CI installs every tool. Only what the kernel or a container forbids, such as loop devices, may be skipped there.
[ -z "${QUORATE_CI:-}" ] || results=$(sed -E 's/^skipped(\t.*not installed)/failed\1/' <<<"$results")

printf '\nMinutes by phase:  elapsed  processor\n'
for run; do
    awk -F'\t' '{ printf "  %-16s %7.1f %10.1f\n", $1, ($2 - elapsed) / 60, ($3 - used) / 60; elapsed = $2; used = $3 }' "$run/phases"
done
printf '\nMinutes by group, summed over tests that run side by side:\n'
awk -F'\t' '{ match($3, /^(rust\/[^\/]*|quorate\.(cluster|console|ring|cli|released)[.-]|[^.\/]*)/)
              group = substr($3, 1, RLENGTH); sub(/[.-]$/, "", group); ms[group] += $2; tests[group]++ }
            END { for (group in ms) printf "%7.1f  %s (%d)\n", ms[group] / 60000, group, tests[group] }' <<<"$results" | sort -nr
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

# shellcheck shell=bash disable=SC2154  # dev/test.sh sets $run
# Background jobs and their results. A result is a line of $run/results: status, milliseconds, name, reason for a skip.

groups=()
trap 'kill -- "${groups[@]/#/-}" 2>/dev/null' EXIT
trap 'exit 130' INT
trap 'exit 143' TERM HUP

# phase NAME: notes that a phase has ended, with the seconds since the start and the processor time of ended children.
phase() {
    times >"$run/times"
    awk -F'[ms ]+' -v OFS='\t' -v name="$tier: $1" -v seconds=$SECONDS 'NR == 2 { print name, seconds, ($1 + $3) * 60 + $2 + $4 }' \
        "$run/times" >>"$run/phases"
    printf 'Finished the %s after %d s.\n' "$1" $SECONDS
}

# start COMMAND...: runs it in the background, in a process group that is killed if this script is.
start() {
    set -m
    "$@" </dev/null &
    groups+=($!)
    set +m
}

# yielding COMMAND...: runs it, or a function, at a lower priority.
yielding() (renice -n 5 -p "$BASHPID" >/dev/null && "$@")

# Waits for everything that `start` started. Fails if one of them did.
await() {
    local group status=0
    for group in "${groups[@]}"; do wait "$group" || status=1; done
    groups=()
    return $status
}

file_name() { printf '%s' "${1//[^A-Za-z0-9_.-]/_}"; }

# record STATUS MILLISECONDS NAME [REASON]
record() { printf '%s\t%s\t%s\t%s\n' "$1" "$2" "$3" "${4:-}" >>"$run/results"; }

# record_failure NAME [MILLISECONDS] <OUTPUT
record_failure() {
    { echo "FAIL $1"; cat; } >>"$run/failures/$(file_name "$1")"
    record failed "${2:-0}" "$1"
    echo "FAIL $1"
}

# script NAME COMMAND...: runs a script that prints "PASS what", "FAIL what" or "SKIP what" for each of its checks.
script() {
    local name=$1 log=$run/logs/$1 status verdict what seconds
    shift
    timeout --foreground --verbose --kill-after 30 70m "$@" >"$log" 2>&1 </dev/null
    status=$?
    while read -r verdict what; do
        seconds=0
        if [[ $what =~ (.*)\ \(([0-9]+)\ s\)$ ]]; then what=${BASH_REMATCH[1]} seconds=${BASH_REMATCH[2]}; fi
        case $verdict in
            PASS) record passed $((seconds * 1000)) "$name/$what" ;;
            SKIP) record skipped 0 "$name/$what" "$what" ;;
            FAIL) grep -F -A 40 "FAIL $what" "$log" | record_failure "$name/$what" ;;
        esac
    done < <(grep -E '^(PASS|FAIL|SKIP) ' "$log")
    if ! grep -q '^FAIL ' "$log" && { [ $status -ne 0 ] || ! grep -q '^PASS ' "$log"; }; then
        tail -n 40 "$log" | record_failure "$name"
    fi
}

#!/usr/bin/env bash
# Runs the parts of the benchmark and writes the report. PARTS="floor engine" selects parts, QUICK=1 takes a few minutes,
# LONG=1 uses sizes that need an hour. Set TMPDIR to a directory on the disk you want to measure.
# If a part is missing, fails or takes too long, the script names it and continues. It exits with 0 only if all parts were measured.
set -uo pipefail
cd "$(dirname "$0")/.." || exit 1
export QUORATE_PROFILE=release

all="floor engine durability reads recovery growth clojure codec bridge http pauses peers coordination"
out=${OUT:-target/bench}                     # OUT is for tests of this script only: some parts always use target/bench
data=${TMPDIR:-/tmp}
effort=()
limit=420                                   # time limit for a part, in seconds
[ -z "${QUICK:-}" ] || { effort=(--quick); limit=180; }
[ -z "${LONG:-}" ] || { effort=(--long); limit=3600; }
[ ${#effort[@]} -eq 0 ] || [ -z "${QUICK:-}" ] || [ -z "${LONG:-}" ] || { echo "QUICK and LONG cannot be combined." >&2; exit 2; }
bench=${BENCH:-${CARGO_TARGET_DIR:-target}/release/quorate-bench}
bad=()
child=

say() { printf '\n== %s\n' "$*" >&2; }

# Each part runs in its own process group, which is killed at its time limit and when this script ends.
stop() { [ -z "$child" ] || { kill -TERM -- "-$child" 2>/dev/null; sleep 2; kill -KILL -- "-$child" 2>/dev/null; }; }
trap 'stop; exit 130' INT
trap 'stop; exit 143' TERM HUP

# command_of PART: sets the array $run to the part's command, or $missing to what it lacks.
command_of() {
    run=() missing=
    case $1 in
        floor | engine | durability | reads | recovery | growth)
            run=("$bench" part "$1" "${effort[@]}" --out "$out" --dir "$data") ;;
        peers | coordination)
            run=("benches/$1/run.sh" "${jvm_effort[@]}")
            [ -x "${run[0]}" ] || missing="there is no ${run[0]}" ;;
        clojure | codec | bridge | http | pauses)
            run=(lein with-profile +bench run -m "bench.$1" "${jvm_effort[@]}")
            [ -f "benches/clojure/bench/$1.clj" ] || missing="there is no benches/clojure/bench/$1.clj"
            command -v lein >/dev/null || missing="Leiningen is not installed" ;;
        *) missing="there is no such part (choose from: $all)" ;;
    esac
}

# status PART SECONDS OUTCOME: writes a row for the report. OUTCOME must not need escaping in JSON.
status() {
    printf '{"part":"status","system":"make bench","variant":"%s","seconds":%d,"more":{"outcome":"%s"}}\n' "$1" "$2" "$3" \
        >>"$out/status.jsonl"
    [ "$3" = measured ] || { bad+=("$1: $3"); printf '%s: %s\n' "$1" "$3" >&2; }
}

# part NAME: runs the part and records its outcome.
part() {
    local began=$SECONDS code most=$limit
    # It measures nine systems in turn.
    [ "$1" != peers ] || most=$((4 * limit))
    # Each of its six rows warms up its JVMs first.
    [ "$1" != clojure ] || most=$((2 * limit))
    # Its first run downloads ZooKeeper and compiles the library's classes.
    [ "$1" != coordination ] || most=$((2 * limit))
    say "$1"
    command_of "$1"
    if [ -n "$missing" ]; then status "$1" 0 "missing: $missing"; return; fi
    # Otherwise the report could show an earlier run's rows as this one's.
    rm -f "$out/$1.jsonl"
    setsid "${run[@]}" </dev/null >"$out/$1.log" 2>&1 &
    child=$!
    while kill -0 "$child" 2>/dev/null && [ $((SECONDS - began)) -lt "$most" ]; do sleep 0.2; done
    if kill -0 "$child" 2>/dev/null; then
        stop
        wait "$child" 2>/dev/null
        status "$1" $((SECONDS - began)) "stopped after its time limit of $most s"
    else
        wait "$child"
        code=$?
        kill -KILL -- "-$child" 2>/dev/null
        if [ "$code" -eq 0 ] && [ -s "$out/$1.jsonl" ]; then
            status "$1" $((SECONDS - began)) measured
        elif [ "$code" -eq 0 ]; then
            status "$1" $((SECONDS - began)) "wrote no rows"
        else
            status "$1" $((SECONDS - began)) "failed with exit status $code; see $1.log"
            tail -n 5 "$out/$1.log" >&2
        fi
    fi
    child=
}

jvm_effort=()
[ -z "${QUICK:-}" ] || jvm_effort=(--quick)
mkdir -p "$out" || exit 1
[ -n "${BENCH:-}" ] || cargo build --locked --release -p quorate-bench || exit 1
case " ${PARTS:-$all} " in
    # Built here, so that it does not count towards a part's time limit.
    *" clojure "* | *" codec "* | *" bridge "* | *" http "* | *" pauses "* | *" coordination "*)
        if command -v lein >/dev/null; then
            lein "do" native-library, javac >"$out/build.log" 2>&1 || tail -n 5 "$out/build.log" >&2
        fi ;;
esac
case " ${PARTS:-$all} " in
    # A separate target directory keeps the echo engine out of the release library.
    *" bridge "*)
        cargo build --locked --release -p quorate-bridge --features echo --target-dir target/echo ||
            bad+=("bridge: the library with the echo engine could not be built") ;;
esac
# A full run deletes all earlier results. With PARTS the other parts' rows stay, and the report marks them as older.
[ -n "${PARTS:-}" ] || rm -f "$out"/*.jsonl "$out"/*.svg "$out"/*.log
rm -f "$out/status.jsonl"
"$bench" facts --out "$out" --dir "$data" 2>/dev/null || exit 1
for name in ${PARTS:-$all}; do part "$name"; done

say "report"
"$bench" report --out "$out" || bad+=("report: see above")
if [ ${#bad[@]} -ne 0 ]; then
    printf '\nSome parts were not measured:\n' >&2
    printf '  %s\n' "${bad[@]}" >&2
    exit 1
fi

#!/usr/bin/env bash
# Runs the benchmarks in PARTS and writes the report. Arguments go to every part. benches/README.md has the variables.
# If a part is missing, fails or takes too long, the script names it and continues. It exits with 0 only if all parts
# were measured. PARTS=report only writes the report, and PARTS=publish copies the figures of side-by-side to the docs.
set -uo pipefail
cd "$(dirname "$0")/.." || exit 1

# Each part, whether it runs without PARTS, its time limit in minutes, and its Clojure namespace, or - for a command of
# quorate-bench. A part in Clojure may have benches/PART/pom.xml for its libraries and benches/PART/prepare.sh, which
# may set `launcher` to a command that runs the JVM.
table='
floor         yes    7  -
engine        yes    7  -
durability    yes    7  -
reads         yes    7  -
recovery      yes    7  -
growth        yes    7  -
clojure       yes   14  bench.clojure
codec         yes    7  bench.codec
bridge        yes    7  bench.bridge
http          yes   14  bench.http
pauses        yes    7  bench.pauses
peers         yes   45  bench.peers
coordination  yes   14  bench.coordination
new-entry     no    40  bench.new-entry
side-by-side  no   180  bench.side-by-side
sizes         no   180  bench.sizes
footprint     no    20  bench.footprint
idle-clients  no     7  bench.idle-clients
store         no   180  bench.store
outages       no    30  bench.outages
partitions    no    60  -
drop-in       no     7  drop-in
data          no     7  bench.data
queries       no     7  bench.queries
queues        no    14  bench.queues
jobs          no    14  bench.jobs
java          no     7  bench.java
waiting       no     7  bench.waiting
timers        no     7  bench.timers
starts        no     7  bench.starts
undo          no    30  bench.undo
snapshots     no    14  bench.snapshots
writers       no     7  -
compare       no    20  -
'

export QUORATE_PROFILE=${PROFILE:-release}
built=$(realpath -m -- "${CARGO_TARGET_DIR:-target}/$QUORATE_PROFILE")
out=${OUT:-target/bench}
data=${TMPDIR:-$out/tmp}
options=("$@")
for variable in ONLY SYSTEMS ROUNDS BYTES COUNTS WRITERS KEYS AGAINST; do
    [ -z "${!variable:-}" ] || options+=("--${variable,,}" "${!variable}")
done
[ -z "${QUICK:-}" ] || [ -z "${LONG:-}" ] || { echo "QUICK and LONG cannot be combined." >&2; exit 2; }
unmeasured=()
child=

# Each part runs in its own process group, which ends with the part or with this script.
stop() { [ -z "$child" ] || { kill -TERM -- "-$child"; wait "$child"; kill -KILL -- "-$child"; } 2>/dev/null; }
trap 'stop; exit 130' INT
trap 'stop; exit 143' TERM HUP

build() { cargo build --locked --profile "$QUORATE_PROFILE" "$@"; }
server_classpath() { [ -n "${QUORATE_CLASSPATH:-}" ] || QUORATE_CLASSPATH=$(lein server-classes | tail -n 1); }

# launch PART MINUTES NAMESPACE: builds what the part needs, then becomes its process. Builds have no time limit.
launch() {
    set -e
    local part=$1 minutes=$2 namespace=$3 command libraries launcher=()
    # The limits are for the usual sizes.
    [ -z "${LONG:-}" ] && [ ${#options[@]} -eq 0 ] || minutes=0
    if [ "$namespace" = - ]; then
        command=("$BENCH" "$part" ${LONG:+--long})
    else
        # shellcheck source=/dev/null
        [ ! -f "benches/$part/prepare.sh" ] || . "benches/$part/prepare.sh"
        [ -n "${QUORATE_LIBRARY:-}" ] || { build -p quorate-bridge; QUORATE_LIBRARY=$built/libquorate.so; }
        server_classpath
        libraries=$(benches/classpath.sh "$part")
        command=("${launcher[@]}" java --enable-native-access=ALL-UNNAMED "-Dquorate.library=$QUORATE_LIBRARY"
            -cp "$QUORATE_CLASSPATH:$libraries" clojure.main -m bench.main "$namespace")
    fi
    exec timeout --kill-after 10 "${minutes}m" "${command[@]}" --out "$out" --dir "$data" ${QUICK:+--quick} "${options[@]}"
}

# status PART SECONDS OUTCOME: writes a row for the report. OUTCOME must not need escaping in JSON.
status() {
    printf '{"part":"status","system":"make bench","variant":"%s","seconds":%d,"more":{"outcome":"%s"}}\n' "$@" \
        >>"$out/status.jsonl"
    [ "$3" = measured ] || unmeasured+=("$1: $3")
}

# measure PART: runs the part and records its outcome.
measure() {
    local began=$SECONDS minutes namespace outcome
    printf '\n== %s\n' "$1" >&2
    case $1 in
        ycsb) status "$1" 0 "removed: use side-by-side"; return ;;
        clients) status "$1" 0 "removed: use side-by-side, or idle-clients"; return ;;
    esac
    if ! read -r _ _ minutes namespace < <(awk -v part="$1" '$1 == part' <<<"$table"); then
        status "$1" 0 "missing: there is no such part (choose from:$(awk 'NF { printf " %s", $1 }' <<<"$table"))"
        return
    fi
    [ -n "${KEEP:-}" ] || rm -f "$out/$1.jsonl" "$out/$1"-*.svg
    {
        set -m
        launch "$1" "$minutes" "$namespace" </dev/null >&2 &
        child=$!
        set +m
    } 2> >(tee "$out/$1.log" >&2)
    wait "$child"
    case $? in
        0) if [ -s "$out/$1.jsonl" ]; then outcome=measured; else outcome="wrote no rows"; fi ;;
        124) outcome="stopped after its time limit of $minutes minutes" ;;
        *) outcome="failed with exit status $?; see $1.log" ;;
    esac
    kill -KILL -- "-$child" 2>/dev/null
    child=
    status "$1" $((SECONDS - began)) "$outcome"
}

if [ "${PARTS:-}" = publish ]; then
    server_classpath || exit 1
    exec java -cp "$QUORATE_CLASSPATH:benches/clojure" clojure.main -m bench.side-by-side.publish "$out"
fi

[ -n "${BENCH:-}" ] || build -p quorate-bench || exit 1
export BENCH=${BENCH:-$built/quorate-bench}
[ "${PARTS:-}" != report ] || exec "$BENCH" report --out "$out" "$@"

mkdir -p "$out" "$data" || exit 1
# A full run deletes all earlier results. With PARTS the other parts' rows stay, and the report marks them as older.
[ -n "${PARTS:-}${KEEP:-}" ] || rm -f "$out"/*.jsonl "$out"/*.svg "$out"/*.log
rm -f "$out/status.jsonl" "$out/machine.jsonl"
"$BENCH" facts --out "$out" --dir "$data" || exit 1
for name in ${PARTS:-$(awk '$2 == "yes" { print $1 }' <<<"$table")}; do measure "$name"; done

printf '\n== report\n' >&2
"$BENCH" report --out "$out" || unmeasured+=("report: see above")
if [ ${#unmeasured[@]} -ne 0 ]; then
    printf '\nSome parts were not measured:\n' >&2
    printf '  %s\n' "${unmeasured[@]}" >&2
    exit 1
fi

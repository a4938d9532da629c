#!/usr/bin/env bash
# Runs all tests, and with VERIFY=1 the checks of `make verify`.
# The last line is "N passed, N failed, N skipped"; a runner that dies counts as a failure.
# Two lanes of about the same length run side by side. They begin with the tests that wait much, and end with the simulation, which never does. Compiling
# Rust's tests, the checks of `make verify`, the simulation's plans and the tests of the jars take what is left of the processors.
set -uo pipefail
cd "$(dirname "$0")/.." || exit

# QUORATE_PROFILE=release make test tests the build that users run.
export QUORATE_PROFILE=${QUORATE_PROFILE:-checks}

# shellcheck source=dev/short-jvms.sh
. dev/short-jvms.sh

# What hangs is ended and counts as a failure. Both limits leave room for a slow, busy machine.
rust_binary_limit=20m
runner_limit=70m
within=(timeout --foreground --verbose --kill-after 30)

passed=0
failed=0
skipped=0
lanes=() # process groups in the background
work=$(mktemp -d)
log=$work/log
failures=$work/failures
skips=$work/skips
trap 'kill -- "${lanes[@]/#/-}" 2>/dev/null; rm -rf "$work"' EXIT
trap 'exit 130' INT
trap 'exit 143' TERM HUP

# run NAME COMMAND...: shows the output, copies it to $log, and sets $status to the exit status.
run() {
    local name=$1 began=$SECONDS
    shift
    printf '\n=== %s\n' "$name"
    "$@" 2>&1 </dev/null | tee "$log"
    status=${PIPESTATUS[0]}
    printf '%s took %d s.\n' "$name" $((SECONDS - began))
}

# beside NAME COMMAND...: writes the output to $work/NAME, and the exit status to $work/NAME.status.
beside() {
    local name=$1 began=$SECONDS
    shift
    "${within[@]}" $runner_limit "$@" >"$work/$name" 2>&1 </dev/null
    echo $? >"$work/$name.status"
    printf '%s took %d s.\n' "$name" $((SECONDS - began)) >>"$work/$name"
}

rust_tests=(cargo test --locked --profile "$QUORATE_PROFILE" --workspace --features quorate-bridge/echo --no-fail-fast)
# The simulation's fixed plans. Its time is simulated, so they can wait for a processor.
plans=(determinism:: regressions::)

# What the JVM needs. The small test makes Cargo use the features that tests need; without it, the engine would be compiled twice.
library() {
    run "Library" cargo build --locked --profile "$QUORATE_PROFILE" --workspace --features quorate-bridge/echo \
        --lib --bin check-history --test dependencies
    return "$status"
}

one_jvm() {
    # Several tests start JVMs of their own, which would each compile the sources.
    JVM_OPTS="$short_jvm ${JVM_OPTS:-}" beside clojure lein with-profile +compiled test
}

jars() {
    beside compiled nice -n 5 tests/compiled/run.sh
    beside bridge nice -n 5 tests/bridge/run.sh
}

meanwhile() {
    # What fails here fails again, and is shown, when the tests are run.
    beside compiling nice -n 19 "${rust_tests[@]}" --no-run
    [ -z "${VERIFY:-}" ] || beside verify-rust nice -n 19 dev/verify.sh rust
    beside plans nice -n 19 "${rust_tests[@]}" --tests -- "${plans[@]}"
}

# While the library is built: for a minute of that, the compiler uses one processor only.
without_rust() {
    # What fails here fails again, and is shown, when the tests are run.
    JVM_OPTS="$short_jvm ${JVM_OPTS:-}" beside classes nice -n 5 lein server-classes
    [ -z "${VERIFY:-}" ] || beside verify-others nice -n 19 dev/verify.sh others
}

# lane FUNCTION: runs it in the background, in a process group of its own, which this script can kill.
lane() {
    set -m
    "$1" &
    lanes+=($!)
    set +m
}

# Shows the output of a command that ran `beside`, copies it to $log, and sets $status.
show() {
    printf '\n=== %s\n' "$1"
    tee "$log" <"$work/$1"
    status=$(cat "$work/$1.status")
}

# count PASSED FAILED SKIPPED: adds to the totals.
# A runner that counted no test, or failed without a failed test, counts as a failure.
count() {
    local p=${1:-0} f=${2:-0} s=${3:-0}
    if [ $((p + f + s)) -eq 0 ] || { [ "$status" -ne 0 ] && [ "$f" -eq 0 ]; }; then
        f=$((f + 1))
        tail -n 20 "$log" >>"$failures"
    fi
    passed=$((passed + p))
    failed=$((failed + f))
    skipped=$((skipped + s))
    grep -E 'skipped: |^skipped |^test .* \.\.\. ignored' "$log" >>"$skips"
}

# Cargo and clojure.test cannot skip a running test: it prints "skipped: REASON" once, and they count it as passed.
# "; skipped: " is part of the report of a crash test that failed.
announced_skips() { sed 's/; skipped: //g' "$log" | grep -o 'skipped: ' | wc -l; }

# keep AWK-PROGRAM: selects lines of the log that are repeated at the end of the run.
keep() { awk "$1" "$log" | cut -c1-400 | head -n 200 >>"$failures"; }

# cargo_sum passed|failed|ignored: the total over all test binaries.
cargo_sum() {
    sed -n "s/^test result:.* \([0-9]*\) $1;.*/\1/p" "$log" | awk '{ sum += $1 } END { print sum + 0 }'
}

rust() {
    # More than there are processors: most tests wait for elections, timeouts or the disk.
    RUST_TEST_THREADS=4 run "Rust" "${rust_tests[@]}" \
        --config "target.'cfg(all())'.runner='${within[*]} $rust_binary_limit'" -- "${plans[@]/#/--skip=}"
    count_rust
}

count_rust() {
    local ran announced
    ran=$(cargo_sum passed)
    announced=$(announced_skips)
    count $((ran > announced ? ran - announced : 0)) "$(cargo_sum failed)" $((announced + $(cargo_sum ignored)))
    keep '/^error/ || /^test .* FAILED$/ || /^test .* has been running for over/; /^---- .* stdout ----$/ { show = 40 } /^failures:$/ { show = 0 } show-- > 0'
}

# For runners that end with "N passed, N failed", followed by ", N skipped" if they can skip.
count_last_line() {
    local line
    line=$(sed -En 's/^([0-9]+) passed, ([0-9]+) failed(, ([0-9]+) skipped)?$/\1 \2 \4/p' "$log" | tail -n 1)
    # shellcheck disable=SC2086  # up to three numbers
    count $line
    keep '/^(FAIL|ERROR in)/ { show = 30 } /^(PASS |$)/ { show = 0 } show-- > 0'
}

# verified PART: counts each check of `make verify` as a test.
verified() {
    show "verify-$1"
    count "$(grep -c '^ok ' "$log")" "$(grep -c '^FAILED ' "$log")" "$(grep -c '^skipped ' "$log")"
    keep '/^FAILED / { show = 40 } /^(ok|skipped) / { show = 0 } show-- > 0'
}

clojure() {
    local ran bad announced
    show clojure
    ran=$(sed -n 's/^Ran \([0-9]*\) tests.*/\1/p' "$log" | tail -n 1)
    # Leiningen names a test once for each failed assertion. Failures while loading, or in a fixture, have no name.
    bad=$(sed -n 's/^lein test :only //p' "$log" | sort -u | wc -l)
    # clojure.test prints an assertion that fails on a thread of Quorate, but does not count it.
    if [ "$bad" -eq 0 ] && grep -qE '^(FAIL|ERROR) in ' "$log"; then bad=1; fi
    # -Xcheck:jni prints only violations.
    if grep -qE '^(WARNING|FATAL ERROR) in native method|^WARNING: JNI' "$log"; then
        echo "The JVM reported a violation of the JNI rules; see above."
        bad=$((bad + 1))
    fi
    ran=${ran:-0}
    announced=$(announced_skips)
    count $((ran > bad + announced ? ran - bad - announced : 0)) "$bad" "$announced"
    keep '/in native method|^WARNING: JNI|^Syntax error/; /^(FAIL|ERROR) in/ { show = 30 } /^$/ { show = 0 } show-- > 0'
}

# The library needs only the compilers, so it is built while other packages are installed.
{ command -v cargo && command -v cc; } >/dev/null || dev/deps.sh || exit
lane library
dev/deps.sh tests || exit
lane without_rust
if ! wait "${lanes[0]}"; then
    printf '\nThe build failed, so no test ran.\n0 passed, 1 failed, 0 skipped\n'
    exit 1
fi
unset 'lanes[0]'
QUORATE_LIBRARY=$(realpath -- "${CARGO_TARGET_DIR:-target}/$QUORATE_PROFILE/libquorate.so")
QUORATE_CHECK_HISTORY=$(dirname -- "$QUORATE_LIBRARY")/check-history
export QUORATE_LIBRARY QUORATE_CHECK_HISTORY

lane one_jvm
lane meanwhile
run "Servers" "${within[@]}" $runner_limit tests/cluster/run.sh
count_last_line
lane jars
rust
wait "${lanes[@]}"
lanes=()
show plans
count_rust
clojure
for runner in compiled bridge; do
    show $runner
    count_last_line
done
[ -z "${VERIFY:-}" ] || { verified rust; verified others; }

if [ "$skipped" -ne 0 ]; then
    printf '\n=== Skipped\n'
    cat "$skips"
    # CI installs every tool. Only what the kernel or a container forbids, such as loop devices, may be skipped there.
    if [ -n "${VERIFY:-}" ] && grep 'not installed' "$skips" >>"$failures"; then failed=$((failed + 1)); fi
fi
if [ "$failed" -ne 0 ]; then
    printf '\n=== Failures\n'
    cat "$failures"
    # CI services often show only the end of the output.
    printf '\n=== Failures in brief\n'
    grep -E '^(FAIL|ERROR in|error|  actual:)|FAILED$|panicked at|: error:' "$failures" | cut -c1-200 | head -n 16
fi
printf '\n%d passed, %d failed, %d skipped\n' "$passed" "$failed" "$skipped"
[ "$failed" -eq 0 ]

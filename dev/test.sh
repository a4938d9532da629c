#!/usr/bin/env bash
# Builds and runs a tier of tests, and ends with "N passed, N failed, N skipped"; see tests/README.md.
#   dev/test.sh quick           the tests in tests/quick.txt
#   dev/test.sh full            the tests in tests/full.txt
#   dev/test.sh rest            all other tests, and the linters
#   dev/test.sh only PREFIX...  the tests whose names begin with a PREFIX
# shellcheck disable=SC2317  # `start` calls functions
set -uo pipefail
cd "$(dirname "$0")/.." || exit

tier=${1:?Name the tier: quick, rest, full or only}
shift
run=$PWD/target/tests/$tier
rm -rf "$run"
mkdir -p "$run"/{failures,logs,taken}
touch "$run"/{phases,results}

words() { sed 's/#.*//' "$@" | xargs -n 1; }

# The longest match in both files decides, so each test is in exactly one tier. `rest` runs what its rules do not select.
case $tier in
    quick) words tests/quick.txt; words tests/full.txt | sed 's/^!*/!/' ;;
    full) words tests/full.txt; words tests/quick.txt | sed 's/^!*/!/' ;;
    rest) words tests/quick.txt tests/full.txt ;;
    *) printf '%s\n' "$@" ;;
esac >"$run/rules"

# QUORATE_PROFILE=release tests the build that users run.
export QUORATE_PROFILE=${QUORATE_PROFILE:-checks}
# Some tests use file names with non-ASCII characters.
export LC_ALL=C.UTF-8
PATH=$PATH:$PWD/target/promtool:$PWD/target/nginx # see dev/deps.sh
# After this time, a test counts as hung. The longer forms of a test raise it.
limit_s=${QUORATE_TEST_SECONDS:-900}

# shellcheck source=dev/short-jvms.sh
. dev/short-jvms.sh
# shellcheck source=dev/test/jobs.sh
. dev/test/jobs.sh
# shellcheck source=dev/test/rust.sh
. dev/test/rust.sh
# shellcheck source=dev/test/jvm.sh
. dev/test/jvm.sh

finish() {
    dev/test/summary.sh "$run"
    exit
}

# build COMMAND...: ends the run if the command fails.
build() {
    "$@" && return
    echo "See the messages above." | record_failure build
    finish
}

# Otherwise a renamed test would drop out of its tier unnoticed.
check_rules() {
    local prefix
    while read -r prefix; do
        cut -f3 "$run/results" | awk -v prefix="$prefix" 'index($0, prefix) == 1 { found = 1 } END { exit !found }' ||
            echo "No test has a name that begins like this; see tests/README.md." | record_failure "$prefix"
    done < <(grep -v '^!' "$run/rules")
}

wants() { grep -qE "^($1)" "$run/rules"; }

quick() {
    build dev/deps.sh
    # For a part of its time, the Rust compiler uses one processor only.
    start build_classes
    build build_named_rust
    build list_named_rust_tests
    build await
    phase build
    start_jvms 3
    rust_tests 2 <"$run/rust"
    await
    check_rules
}

rest() {
    build dev/deps.sh ci
    # The linters get only the processor time that the tests leave.
    start script lint nice -n 19 dev/verify.sh others
    start_jvms_and_build_rust scripts_of_rest
    # Only now, because Cargo builds one thing at a time in a directory.
    start script lint-rust nice -n 19 dev/verify.sh rust
    start listed_rust_tests
    await
}

scripts_of_rest() {
    script bridge tests/bridge/run.sh
    script compiled tests/compiled/run.sh
}

full() {
    build dev/deps.sh full
    start_jvms_and_build_rust scripts_of_full
    start listed_rust_tests
    await
    check_rules
}

scripts_of_full() {
    script compiled tests/compiled/run.sh full
    script site dev/verify.sh chromium
}

# start_jvms_and_build_rust SCRIPTS: the JVMs' tests mostly wait, which leaves the processors to the compiler.
start_jvms_and_build_rust() {
    build build_library
    build build_classes
    start_jvms 3
    start "$1"
    build yielding list_all_rust_tests
}

only() {
    build dev/deps.sh
    if wants rust; then
        build list_named_rust_tests
        rust_tests 4 <"$run/rust"
    fi
    if wants 'quorate|clients'; then
        build build_library
        # After an edit, loading the sources is quicker than compiling all of them, unless a test starts servers.
        if wants 'quorate\.cluster' || classes_are_current; then build build_classes; else build use_sources; fi
        if wants '.*-test/|.*-test$' && [ $# -eq 1 ]; then jvm 1 show; else start_jvms 3; fi
        await
    fi
    if wants compiled; then build build_library && script compiled tests/compiled/run.sh; fi
    if wants bridge; then build build_library && script bridge tests/bridge/run.sh; fi
    if wants lint; then script lint dev/verify.sh; fi
    check_rules
}

case $tier in
    quick) quick ;;
    rest) rest ;;
    full) full ;;
    *) only "$@" ;;
esac
phase tests
finish

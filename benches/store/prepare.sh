# shellcheck shell=bash disable=SC2154  # dev/bench.sh reads this file
# Builds release 0.3.0 in BASELINE_SOURCE if it is measured, unless BASELINE_LIBRARY and BASELINE_CLASSPATH name a build.
[[ ${options[*]} != *--systems* || ${options[*]} == *0.3.0* || ${options[*]} == *--prepare* ]] || return 0

commit=$(awk '$1 == "|" && $2 == "0.3.0" { print $4 }' tests/released/README.md)
old=$(realpath -m -- "${BASELINE_SOURCE:-target/upgrade/${commit:0:7}}")

in_baseline() (
    set -e
    if [ ! -d "$old" ]; then
        rm -rf "$old.part"
        mkdir -p "$old.part"
        git archive "$commit" | tar -x -C "$old.part"
        mv "$old.part" "$old"
    fi
    cd "$old"
    CARGO_TARGET_DIR=$old/target QUORATE_LIBRARY=$BASELINE_LIBRARY "$@"
)

if [ -z "${BASELINE_LIBRARY:-}" ]; then
    BASELINE_LIBRARY=$old/target/release/libquorate.so
    in_baseline cargo build --locked --release -p quorate-bridge
fi
BASELINE_CLASSPATH=${BASELINE_CLASSPATH:-$(in_baseline lein server-classes | tail -n 1)}
export BASELINE_LIBRARY BASELINE_CLASSPATH

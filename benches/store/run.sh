#!/bin/bash
# Compares sled and fjall with release 0.3.0 as the store grows. See docs/benchmarks.md.
#   benches/store/run.sh [--quick] [--systems fjall,sled,0.3.0] [--only get,load,growth,delete,restart] [--prepare]
# QUORATE_LIBRARY and QUORATE_CLASSPATH select an existing build. BASELINE_LIBRARY and BASELINE_CLASSPATH do so for
# 0.3.0, which is otherwise built in BASELINE_SOURCE. BASELINE_DATA keeps its prepared data directory.
set -euo pipefail
shopt -s inherit_errexit
cd "$(dirname "$0")/../.."
export QUORATE_PROFILE=release

commit=$(awk '$1 == "|" && $2 == "0.3.0" { print $4 }' tests/released/README.md)
old=$(realpath -m -- "${BASELINE_SOURCE:-target/upgrade/${commit:0:7}}")

in_baseline() (
    if [ ! -d "$old" ]; then
        rm -rf "$old.part"
        mkdir -p "$old.part"
        git archive "$commit" | tar -x -C "$old.part"
        mv "$old.part" "$old"
    fi
    cd "$old"
    CARGO_TARGET_DIR=$old/target QUORATE_LIBRARY=$BASELINE_LIBRARY "$@"
)

if [[ $* != *--systems* || $* == *0.3.0* || $* == *--prepare* ]]; then
    if [ -z "${BASELINE_LIBRARY:-}" ]; then
        BASELINE_LIBRARY=$old/target/release/libquorate.so
        in_baseline cargo build --locked --release -p quorate-bridge
    fi
    BASELINE_CLASSPATH=${BASELINE_CLASSPATH:-$(in_baseline lein server-classes | tail -n 1)}
    export BASELINE_LIBRARY BASELINE_CLASSPATH
fi
QUORATE_CLASSPATH=${QUORATE_CLASSPATH:-$(lein "do" native-library, server-classes | tail -n 1)}
export QUORATE_CLASSPATH QUORATE_LIBRARY=${QUORATE_LIBRARY:-$PWD/target/release/libquorate.so}

exec java -XX:TieredStopAtLevel=1 -cp "$QUORATE_CLASSPATH:benches/clojure" clojure.main -m bench.store "$@"

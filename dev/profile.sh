#!/usr/bin/env bash
# Writes target/quorate.profdata, a compiler profile by which `make jar` and `make dist` optimise the library for this machine's platform. Builds
# with counters, runs nodes under load from Rust and from JVMs, and merges the counts. Does nothing if the profile fits the present sources.
# The exit status is 2 if a tool is missing.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=dev/profiled.sh
. dev/profiled.sh

# The toolchain's own, because the format of the counts changes with LLVM's version.
merge=$(PATH=$(rustc --print sysroot)/lib/rustlib/$host/bin command -v llvm-profdata) ||
    { echo "No compiler profile can be recorded without llvm-profdata: rustup component add llvm-tools" >&2; exit 2; }
counts=$PWD/target/counted/counts
built=$PWD/target/counted/$host/release

# One package at a time, as release builds do. Built together, packages may share more features, which changes the names of their functions.
for package in quorate-bench quorate-bridge; do
    cargo build --locked --release -p "$package" --target "$host" --target-dir target/counted "${alike[@]}" \
        --config "target.$host.rustflags=['''-Cprofile-generate=$counts''']"
done
export BENCH=$built/quorate-bench OUT=$built/rows
export QUORATE_LIBRARY=$built/libquorate.so
[ -f "$QUORATE_LIBRARY" ] || QUORATE_LIBRARY=$built/libquorate.dylib
[ ! "$profdata" -nt "$QUORATE_LIBRARY" ] || exit 0

rm -rf "$counts"
PARTS=writers dev/bench.sh --writers 1,16,64,256,1024 --warm 1 --seconds 4
PARTS=writers dev/bench.sh --machine kv --writers 1,64,1024 --warm 1 --seconds 4
PARTS=reads dev/bench.sh --quick
PARTS=clojure dev/bench.sh --quick --only bytes,edn,kv

# --sparse leaves out functions that never ran. Otherwise the compiler would optimise them for size.
"$merge" merge --sparse -o "$profdata" "$counts"
ls -l "$profdata"

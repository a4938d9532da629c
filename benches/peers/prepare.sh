# shellcheck shell=bash disable=SC2034,SC2154  # dev/bench.sh reads this file
# Builds the engine with the compiler profile, if `make profile` has recorded one and BENCH names no other build.
if [ "$BENCH" = "$built/quorate-bench" ] && [ "$QUORATE_PROFILE" = release ] && [ -f target/quorate.profdata ]; then
    # shellcheck source=dev/profiled.sh
    . dev/profiled.sh
    build -p quorate-bench --target "$host" "${alike[@]}" "${by_profile[@]}"
    BENCH=${CARGO_TARGET_DIR:-target}/$host/release/quorate-bench
fi

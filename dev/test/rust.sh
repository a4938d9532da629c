# shellcheck shell=bash disable=SC2154  # dev/test.sh sets $run, $tier and $limit_s
# Builds Rust's tests, and runs each in a process of its own, which gives it a duration and a time limit.

# Other features would compile everything again. tests/dependencies.rs of the bridge checks that these selections agree.
cargo_options=(--locked --profile "$QUORATE_PROFILE" --workspace --features "quorate-bridge/echo,quorate-engine/like-tests")
case $tier in
    quick) cargo_options+=(--exclude quorate-bench --exclude quorate-crash) ;;
    rest) cargo_options+=(--exclude quorate-bench) ;;
esac
[ "$QUORATE_PROFILE" != checks ] || export RUSTC_WRAPPER=${RUSTC_WRAPPER:-$PWD/dev/test/rustc.sh}

use_built_library() {
    QUORATE_LIBRARY=$(realpath -- "${CARGO_TARGET_DIR:-target}/$QUORATE_PROFILE/libquorate.so")
    QUORATE_CHECK_HISTORY=$(dirname -- "$QUORATE_LIBRARY")/check-history
    export QUORATE_LIBRARY QUORATE_CHECK_HISTORY
}

# Only the test programs that the rules name.
build_named_rust() {
    # shellcheck disable=SC2046  # a list of options
    cargo build "${cargo_options[@]}" --lib --bin check-history --example next-ticks $(rust_targets | grep -vx -e --lib) &&
        use_built_library
}

# What the JVM needs. The small test makes Cargo enable the same features as for all tests.
build_library() {
    [ -z "${QUORATE_LIBRARY:-}" ] || return 0
    cargo build "${cargo_options[@]}" --lib --bin check-history --example next-ticks --test dependencies && use_built_library
}

# Cargo's options for the targets that the rules name.
rust_targets() {
    awk -F/ '/^rust/ { print NF < 4 ? "--tests" : $3 == "lib" ? "--lib" : $3 == "bin" ? "--bins" : "--test=" $3 }' "$run/rules" | sort -u
}

# Keeps the lines that begin with the name of a test in this tier. The longest matching rule decides.
select_tests() {
    awk -F'\t' -v tier="$tier" '
        NR == FNR { selects = !sub(/^!/, ""); rules[$0] = selects; next }
        { longest = ""
          for (prefix in rules) if (index($1, prefix) == 1 && length(prefix) > length(longest)) longest = prefix }
        (longest != "" && rules[longest]) != (tier == "rest")' "$run/rules" -
}

# list_rust_tests CARGO-OPTION...: prints name, crate directory, program and Rust path of each test in this tier.
list_rust_tests() {
    local programs directory kind target program
    programs=$(cargo test "${cargo_options[@]}" --quiet --no-run --message-format json-render-diagnostics "$@") || return
    sed -En 's/.*"manifest_path":"([^"]*)\/Cargo.toml".*"kind":\["([a-z]*)".*"name":"([^"]*)".*"test":true\},"features".*"executable":"([^"]*)".*/\1\t\2\t\3\t\4/p' <<<"$programs" |
        sort | while IFS=$'\t' read -r directory kind target program; do
            case $kind in test) ;; bin) target=bin ;; *) target=lib ;; esac
            # benches/engine and native/engine would have the same name.
            local crate=${directory##*/}
            [[ $directory != */benches/engine ]] || crate=bench
            "$program" --list --format terse | awk -v OFS='\t' -v name="rust/$crate/$target/" -v directory="$directory" \
                -v program="$program" 'sub(/: test$/, "") { print name $0, directory, program, $0 }' || return
        done | select_tests
}

# Builds the test programs that the rules name, and lists their tests in $run/rust.
list_named_rust_tests() {
    # shellcheck disable=SC2046  # a list of options
    list_rust_tests $(rust_targets) >"$run/rust"
}

rust_test() {
    local name directory program path began=${EPOCHREALTIME/./} log status ms reason
    IFS=$'\t' read -r name directory program path <<<"$1"
    log=$run/logs/$(file_name "$name")
    [[ $name != rust/engine/node/* || -z ${in_memory:-} ]] || export TMPDIR=$in_memory
    (cd "$directory" && timeout --foreground --verbose --kill-after 30 "$limit_s" "$program" --exact "$path") >"$log" 2>&1 </dev/null
    status=$?
    ms=$(((${EPOCHREALTIME/./} - began) / 1000))
    # A running test cannot be skipped, so it prints "skipped: REASON" and passes.
    reason=$(sed -En 's/^(.* \.\.\. )?skipped: //p; s/^test .* \.\.\. (ignored.*)/\1/p' "$log" | head -n 1)
    if [ $status -eq 0 ] && [ -n "$reason" ]; then
        record skipped $ms "$name" "$reason"
    elif [ $status -eq 0 ] && grep -q '^test result: ok. 1 passed' "$log"; then
        record passed $ms "$name"
        rm "$log"
    else
        tail -n 100 "$log" | record_failure "$name" $ms
    fi
}

# rust_tests AT-ONCE <LIST
rust_tests() {
    export run limit_s
    export -f rust_test record record_failure file_name
    # shellcheck disable=SC2016  # for the inner shell
    xargs -r -d '\n' -n 1 -P "$1" bash -c 'rust_test "$0"' || echo "A test was killed." | record_failure rust
}

list_all_rust_tests() { list_rust_tests --tests >"$run/rust"; }

# Whole nodes spend a third of their processor time on syncing a disk, so they get a folder in memory if there is room.
# The tests of the log and the store, the crash tests and the quick tier keep the disk.
use_memory() {
    local free_kib_min=$((4 << 20)) free_kib
    free_kib=$(df -Pk /dev/shm 2>/dev/null | awk 'NR == 2 { print $4 }')
    [ "${free_kib:-0}" -ge $free_kib_min ] && in_memory=$(mktemp -d /dev/shm/quorate-tests.XXXXXX) || return 0
    export in_memory
    trap 'rm -rf "$in_memory"' EXIT
}

# The simulation never waits, so it comes last and yields to the clusters that run in real time. Run this with `start`,
# because it replaces the trap on EXIT.
listed_rust_tests() {
    use_memory
    grep -v ^rust/simulation/ "$run/rust" | rust_tests 3
    grep ^rust/simulation/ "$run/rust" | yielding rust_tests 2
}

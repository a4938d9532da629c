#!/usr/bin/env bash
# Cargo's RUSTC_WORKSPACE_WRAPPER in `make verify`: gives our crates to clippy and rustdoc instead of compiling them, against the dependencies
# that the tests use. `cargo clippy` and `cargo doc` would first check all dependencies again, which takes longer than our own code.
set -euo pipefail
[[ " $* " = *" --crate-name "* && " $* " != *" --print"* ]] || exec "$@" # Cargo asks about the compiler
shift

# Nothing is linked, and Cargo leaves the metadata of every library beside it.
clippy=()
rustdoc=()
while [ $# -gt 0 ]; do
    case $1 in
        --emit=*) clippy+=("--emit=dep-info,metadata") ;;
        --out-dir) clippy+=("$1" "$2") && shift ;;
        *) clippy+=("${1/%.rlib/.rmeta}") && rustdoc+=("${1/%.rlib/.rmeta}") ;;
    esac
    shift
done
clippy-driver "${clippy[@]}" -D warnings

[[ " ${clippy[*]} " != *" --test "* ]] || exit 0
pages=$(mktemp -d)
trap 'rm -rf "$pages"' EXIT
rustdoc "${rustdoc[@]}" --out-dir "$pages" --document-private-items -D warnings -A rustdoc::private-intra-doc-links

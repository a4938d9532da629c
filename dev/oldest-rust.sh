#!/usr/bin/env bash
# Builds every target of the workspace with exactly the rust-version of Cargo.toml: dev/oldest-rust.sh [build|check|install].
# `check` generates no code, and `install` only gets the toolchain: from rustup, or else from conda-forge with micromamba.
set -euo pipefail
cd "$(dirname "$0")/.."

fail() { printf '%s\n' "$*" >&2; exit 1; }

action=${1:-build}
[[ $action =~ ^(build|check|install)$ ]] || fail "There is no action $action. Choose build, check or install."
version=$(sed -n 's/^rust-version = "\(.*\)"$/\1/p' Cargo.toml | grep .) || fail "Cargo.toml states no rust-version."
# Cargo reads 1.90 as 1.90.0, but an installer would pick the latest patch release.
[[ $version == *.*.* ]] || version=$version.0

# These set $toolchain to the folder that has bin/cargo and bin/rustc.
from_rustup() {
    command -v rustup >/dev/null || return
    rustup run "$version" rustc --version >/dev/null 2>&1 ||
        rustup toolchain install "$version" --profile minimal --no-self-update || return
    toolchain=$(rustup run "$version" rustc --print sysroot)
}

from_conda_forge() {
    toolchain=$PWD/target/rust-$version
    [ ! -x "$toolchain/bin/cargo" ] || return 0
    command -v micromamba >/dev/null &&
        micromamba create --quiet --yes --prefix "$toolchain" --channel conda-forge "rust==$version"
}

from_rustup || from_conda_forge || fail "Could not install Rust $version. Install rustup or micromamba."
export PATH=$toolchain/bin:$PATH RUSTC=$toolchain/bin/rustc
found=$("$RUSTC" --version)
[[ $found == "rustc $version "* ]] || fail "$RUSTC is $found instead of $version. Remove $toolchain and try again."
echo "Using $found in $toolchain."
[ "$action" != install ] || exit 0

# A folder of its own, so that the two compilers do not replace each other's programs and libraries.
cargo "$action" --locked --profile checks --workspace --all-targets --all-features \
    --target-dir "${CARGO_TARGET_DIR:-target}/oldest-rust"

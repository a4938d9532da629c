#!/usr/bin/env bash
# Fetches what builds the native library for other platforms into target/platforms, without root: zig (compiles C, links), cargo-zigbuild and
# patchelf from PyPI; and unless your own Rust has the standard library of every platform, Debian's newest. About 1 GB.
set -euo pipefail
cd "$(dirname "$0")/../.."

folder=$PWD/target/platforms
# shellcheck source=dev/platforms/debian.sh
. dev/platforms/debian.sh
fail() { printf '%s\n' "$*" >&2; exit 1; }

from_pypi() {
    local packages=(ziglang==0.17.1 cargo-zigbuild==0.25.1 patchelf==0.19.3.0)
    [ "$(cat "$folder/python/versions" 2>/dev/null)" != "${packages[*]}" ] || return 0
    dev/require.sh python
    echo "Fetching zig, cargo-zigbuild and patchelf"
    python3 -m venv --clear "$folder/python"
    "$folder/python/bin/pip" install --quiet "${packages[@]}"
    echo "${packages[*]}" >"$folder/python/versions"
}

own_rust_has_all() {
    local target
    for target in {x86_64,aarch64}-{unknown-linux-gnu,apple-darwin} x86_64-pc-windows-gnu; do
        [ -d "$(rustc --print target-libdir --target "$target" 2>/dev/null)" ] || return 1
    done
}

from_debian() {
    local rust=$folder/rust tool
    [ -x "$rust/bin/rustc" ] && return
    [ "$(dpkg --print-architecture 2>/dev/null)" = amd64 ] || fail "Your Rust lacks the standard library of some platforms, and only on Debian" \
        "for amd64 can it be fetched for you. Run: rustup target add {x86_64,aarch64}-{unknown-linux-gnu,apple-darwin} x86_64-pc-windows-gnu"
    unpack "$rust" "install --download-only rustc-web cargo-web rust-web-src" "download libstd-rust-web-dev:arm64"
    mkdir -p "$rust/bin"
    for tool in cargo rustc; do
        printf '#!/bin/sh\nLD_LIBRARY_PATH="%s" exec "%s" "$@"\n' "$rust/usr/lib/x86_64-linux-gnu" "$rust/usr/bin/$tool" >"$rust/bin/$tool"
        chmod +x "$rust/bin/$tool"
    done
}

mkdir -p "$folder"
from_pypi
own_rust_has_all || from_debian

#!/usr/bin/env bash
# Builds the native library for the platforms given, or for all: target/natives/OS-ARCH/libquorate.so, libquorate.dylib or quorate.dll,
# without symbols.
# PROFILE names Cargo's profile (release); 10 to 20 minutes for each platform on two cores, seconds when nothing has changed.
set -euo pipefail
cd "$(dirname "$0")/../.."

[ $# -gt 0 ] || set -- {linux,macos}-{x86_64,aarch64} windows-x86_64
profile=${PROFILE:-release}
# Where Cargo puts what it builds.
built=${profile/#dev/debug}
for platform; do
    [[ $platform =~ ^(linux|macos)-(x86_64|aarch64)$ || $platform = windows-x86_64 ]] && continue
    echo "There is no platform $platform, only linux- and macos-, each with x86_64 and aarch64, and windows-x86_64." >&2
    exit 2
done

dev/platforms/tools.sh
# shellcheck source=dev/profiled.sh
. dev/profiled.sh
tools=$PWD/target/platforms
export CARGO_INCREMENTAL=0 XDG_CACHE_HOME=$tools/cache
export CARGO_ZIGBUILD_CACHE_DIR=$tools/cache/zigbuild ZIG_GLOBAL_CACHE_DIR=$tools/cache/zig
PATH=$tools/python/bin:$PATH

has_standard_library() { [ -d "$(rustc --print target-libdir --target "$1")" ]; }

options=(--config "profile.$profile.debug=0" --config "profile.$profile.strip='none'")

# Your own Rust if it can build for the target, otherwise Debian's.
choose_rust() {
    export CARGO_TARGET_DIR=$tools/target-own-${1##*-}
    has_standard_library "$1" && return
    echo "Building for $1 with Debian's $("$tools/rust/bin/rustc" --version | cut -d' ' -f1-2)." \
        "To use your own Rust, as a release should, run: rustup target add $1" >&2
    # Debian's lags behind the version that Cargo.toml requires. If it lacks a feature that we use, compilation fails.
    options+=(--ignore-rust-version)
    # Set in the shims of rustup, whose cargo would take its own compiler.
    unset RUSTUP_TOOLCHAIN
    PATH=$tools/rust/bin:$PATH
    export RUSTC=$tools/rust/bin/rustc CARGO=$tools/rust/bin/cargo CARGO_TARGET_DIR=$tools/target
}

# The linker strips the library, not rustc: for macOS that would call a program afterwards, and only the linker's signature is known to fit.
link=(-Cstrip=none -Clink-arg=-s "-Lframework=$PWD/dev/platforms/frameworks")
build() { # target, Cargo's arguments...
    # Other targets gain nothing by these options, and Cargo would build them again once there is a profile.
    [ "${1%%.*}/$profile" != "$host/release" ] || [ ! -f "$profdata" ] || options=("${alike[@]}" "${by_profile[@]}")
    cargo-zigbuild rustc --locked --profile "$profile" "${options[@]}" \
        -p quorate-bridge --target "$@" -- "${link[@]}"
}

# One file serves glibc (from 2.17 on) and musl, which takes glibc's libc.so.6 and others for itself, but has no dynamic loader of that name.
# What else glibc has and musl lacks is defined in native/bridge/src/libc.rs.
linux() { # architecture, folder
    local target=$1-unknown-linux-gnu
    choose_rust "$target"
    build "$target.2.17"
    if [ "$target/$profile" = "$host/release" ] && [ -f "$profdata" ] && ! fits "$CARGO_TARGET_DIR/$target/$profile"; then
        echo "The compiler profile does not fit this build, so the library is slower than it could be; see dev/profiled.sh." >&2
    fi
    patchelf --remove-needed ld-linux-x86-64.so.2 --remove-needed ld-linux-aarch64.so.1 \
        --output "$2/libquorate.so" "$CARGO_TARGET_DIR/$target/$built/libquorate.so"
}

# zig has no stub of the framework CoreFoundation, so there is one beside this script. Debian's Rust builds macOS's standard library from its sources.
macos() { # architecture, folder
    local target=$1-apple-darwin
    choose_rust "$target"
    if has_standard_library "$target"; then
        build "$target"
    else
        # Apart from Linux: when RUSTC_BOOTSTRAP changes, proc-macro2 is built again (its build.rs), and nearly everything after it.
        CARGO_TARGET_DIR=$tools/target-macos
        RUSTC_BOOTSTRAP=1 build "$target" -Zbuild-std=std,panic_unwind
    fi
    cp "$CARGO_TARGET_DIR/$target/$built/libquorate.dylib" "$2/"
}

# zig brings MinGW's headers and the unwinder, and links to the C runtime that is part of Windows 10.
windows() { # architecture, folder
    local target=$1-pc-windows-gnu
    choose_rust "$target"
    # cargo-zigbuild drops rustc's list of exports, and without one the linker exports everything.
    { echo EXPORTS; sed -n 's/.*extern "system" fn \(J[A-Za-z_]*\).*/\1/p' native/bridge/src/{natives,windows}.rs; } >"$tools/quorate.def"
    link+=("-Clink-arg=$tools/quorate.def")
    if has_standard_library "$target"; then
        build "$target"
    else
        CARGO_TARGET_DIR=$tools/target-windows
        # Debian's Rust asks for GCC's stack protector, which zig's runtime includes. Empty archives satisfy it.
        mkdir -p "$tools/empty"
        printf '!<arch>\n' | tee "$tools/empty/libssp.a" >"$tools/empty/libssp_nonshared.a"
        link+=("-Lnative=$tools/empty")
        RUSTC_BOOTSTRAP=1 build "$target" -Zbuild-std=std,panic_unwind
    fi
    cp "$CARGO_TARGET_DIR/$target/$built/quorate.dll" "$2/"
}

those_of() { # system, platforms...
    local platform
    for platform in "${@:2}"; do
        [ "${platform%-*}" = "$1" ] || continue
        mkdir -p "target/natives/$platform"
        ("$1" "${platform#*-}" "target/natives/$platform")
    done
}

# Side by side, since most of a build uses one processor. As a pipeline, all end by Ctrl-C, which jobs in the background would ignore.
those_of linux "$@" >&2 | those_of macos "$@" >&2 | those_of windows "$@"

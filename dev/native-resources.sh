#!/usr/bin/env bash
# Builds the native library, fully optimised, and puts it where jars get it from, target/jar-resources: for this machine, or for the PLATFORMS
# named, such as "linux-aarch64", or "all". QUORATE_LIBRARY may name one for this machine that is there already.
# Prints nothing but errors and Cargo's progress.
set -euo pipefail
cd "$(dirname "$0")/.."

inside=target/jar-resources/native
rm -rf target/jar-resources
mkdir -p $inside

if [ -n "${PLATFORMS:-}" ]; then
    read -ra platforms <<<"${PLATFORMS/#all/}"
    dev/platforms/build.sh ${platforms[@]+"${platforms[@]}"} >&2
    [ ${#platforms[@]} -gt 0 ] || platforms=({linux,macos}-{x86_64,aarch64} windows-x86_64)
    (cd target/natives && cp -r "${platforms[@]}" "../../$inside/")
    exit
fi

# quorate.jni.NativeLibrary uses the same names.
os=$(uname -s | tr '[:upper:]' '[:lower:]' | sed 's/^darwin$/macos/')
arch=$(uname -m | sed 's/^arm64$/aarch64/')
case $os in macos) file=libquorate.dylib ;; *) file=libquorate.so ;; esac

library=${QUORATE_LIBRARY:-}
if [ -z "$library" ]; then
    # shellcheck source=dev/profiled.sh
    . dev/profiled.sh
    options=(--release) library=${CARGO_TARGET_DIR:-target}/release/$file
    if [ -f "$profdata" ]; then
        options+=(--target "$host" "${alike[@]}" "${by_profile[@]}") library=${CARGO_TARGET_DIR:-target}/$host/release/$file
    fi
    cargo build --locked -p quorate-bridge "${options[@]}"
fi
mkdir -p "$inside/$os-$arch"
cp "$library" "$inside/$os-$arch/$file"
strip -S "$inside/$os-$arch/$file"

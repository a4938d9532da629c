#!/usr/bin/env bash
# Tests the native libraries of other platforms, as far as they run on Linux for x86-64: the one for aarch64 with a JVM under qemu, both with musl's
# loader, and a data directory that is written on one processor and read on the other. macOS's are only looked at.
# Usage: tests/platforms/run.sh, after dev/platforms/build.sh. The last line is "N passed, N failed".
set -euo pipefail
cd "$(dirname "$0")/../.."
root=$PWD
# shellcheck source=tests/check.sh
. tests/check.sh
# shellcheck source=dev/platforms/debian.sh
. dev/platforms/debian.sh

tools=$root/target/platforms
natives=$root/target/natives
arm=$tools/debian-arm64
unpack "$tools/qemu" "download qemu-user-static musl:amd64 musl:arm64"
unpack "$arm" "download openjdk-17-jre-headless:arm64 libc6:arm64 libgcc-s1:arm64 libstdc++6:arm64 zlib1g:arm64"

javac --release 17 -d "$work/classes" clj/java/quorate/jni/*.java tests/bridge/quorate/jni/*.java
classpath=$(lein with-profile +compiled classpath)

on_arm() { "$tools/qemu/usr/bin/qemu-aarch64-static" -L "$arm" "$arm/usr/lib/jvm/java-17-openjdk-arm64/bin/java" -XX:TieredStopAtLevel=1 -XX:+UseSerialGC "$@"; }

boundary() { on_arm -Xcheck:jni -cp "$work/classes" -Dquorate.library="$natives/linux-aarch64/libquorate.so" quorate.jni.BridgeTest; }

# Whether musl's loader takes the library.
with_musl() { # processor
    local loads=$work/loads-$1 emulator=()
    [ "$1" = x86_64 ] || emulator=("$tools/qemu/usr/bin/qemu-$1-static")
    ZIG_GLOBAL_CACHE_DIR=$tools/cache/zig "$tools/python/bin/python" -m ziglang cc -target "$1-linux-musl" -dynamic -o "$loads" tests/platforms/loads.c
    "${emulator[@]}" "$tools/qemu/lib/ld-musl-$1.so.1" "$loads" "$natives/linux-$1/libquorate.so"
}

# Comes with Debian's Rust.
llvm=$tools/rust/usr/lib/llvm-22/bin

# Whether macOS's library exports what Linux's does and needs only the system's libraries. Apple's processors also run nothing without a signature.
like_linux() { # processor
    export LD_LIBRARY_PATH=$tools/rust/usr/lib/x86_64-linux-gnu
    "$llvm/llvm-nm" --dynamic --defined-only "$natives/linux-x86_64/libquorate.so" | grep -o 'Java_.*' | sort >"$work/exports"
    "$llvm/llvm-objdump" --macho --exports-trie "$natives/macos-$1/libquorate.dylib" | grep -o 'Java_.*' | sort | diff - "$work/exports"
    "$llvm/llvm-otool" -L "$natives/macos-$1/libquorate.dylib" >"$work/needed"
    if grep -Ev 'libquorate|^\s/(usr/lib|System/Library)/' "$work/needed"; then return 1; fi
    [ "$1" = x86_64 ] || "$tools/python/bin/python" tests/platforms/signed.py "$natives/macos-$1/libquorate.dylib"
}

# program JAVA PLATFORM CODE: runs the code with a store of 50 keys in $work/data.
program() {
    local java=$1 platform=$2
    cat >"$work/program.clj" <<END
(require '[quorate.kv :as kv])
(with-open [store (kv/open {:this-server "a", :servers ["a"], :log-directory "$work/data"})]
  (dotimes [n 50] $3))
(shutdown-agents)
END
    "$java" -cp "$classpath" -Dquorate.library="$natives/$platform/libquorate.so" clojure.main "$work/program.clj"
}
write='(kv/put!! store (str "key/" n) {:n n})'
read='(assert (= {:n n} (:value (kv/get!! store (str "key/" n)))))'

check "the boundary with the JVM, on aarch64" boundary
check "a store on aarch64 is written" program on_arm linux-aarch64 "$write"
check "a store on aarch64 is opened again" program on_arm linux-aarch64 "$read"
check "x86-64 reads what aarch64 wrote" program java linux-x86_64 "$read"
rm -rf "$work/data"
check "a store on x86-64 is written" program java linux-x86_64 "$write"
check "aarch64 reads what x86-64 wrote" program on_arm linux-aarch64 "$read"
check "musl loads the library on x86-64" with_musl x86_64
check "musl loads the library on aarch64" with_musl aarch64
for processor in aarch64 x86_64; do
    [ ! -d "$llvm" ] || check "macOS's library for $processor has the form that it needs" like_linux $processor
done
summary

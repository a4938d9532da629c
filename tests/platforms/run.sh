#!/usr/bin/env bash
# Tests the native libraries of other platforms, as far as they run on Linux for x86-64: the one for aarch64 with a JVM under qemu, both with musl's
# loader, and a data directory that is written on one processor and read on the other. macOS's are only looked at.
# windows/run.sh, which is the last check, can also be run alone.
# Usage: tests/platforms/run.sh [JAVA...], after dev/platforms/build.sh. JAVA is a further program `java` to test with, such as one for musl.
# QUORATE_ARM_JDK is the home of a JDK 25 for Linux on ARM64, which Debian 12 lacks. Without it, no JVM runs that library.
# The last line is "N passed, N failed".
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
unpack "$arm" "download libc6:arm64 libgcc-s1:arm64 libstdc++6:arm64 zlib1g:arm64"

javac --release 25 -encoding UTF-8 -d "$work/classes" clj/java/quorate/jni/*.java tests/bridge/quorate/jni/*.java
# As in the jar, so that each JVM chooses its library.
mkdir "$work/libraries"
cp -r "$natives" "$work/libraries/native"
lein with-profile default,compiled compiled-classes >&2
classpath=$(lein with-profile +compiled classpath):$work/libraries

on_arm() { "$tools/qemu/usr/bin/qemu-aarch64-static" -L "$arm" "$QUORATE_ARM_JDK/bin/java" -XX:TieredStopAtLevel=1 -XX:+UseSerialGC "$@"; }

# Whether musl's loader takes the library.
with_musl() { # processor
    local loads=$work/loads-$1 emulator=()
    [ "$1" = x86_64 ] || emulator=("$tools/qemu/usr/bin/qemu-$1-static")
    ZIG_GLOBAL_CACHE_DIR=$tools/cache/zig "$tools/python/bin/python" -m ziglang cc -target "$1-linux-musl" -dynamic -o "$loads" tests/platforms/loads.c
    "${emulator[@]}" "$tools/qemu/lib/ld-musl-$1.so.1" "$loads" "$natives/linux-$1/libquorate.so"
}

unpack "$tools/llvm" "install --download-only --reinstall llvm-22"
llvm=$tools/llvm/usr/lib/llvm-22/bin

# Whether macOS's library exports what Linux's does and needs only the system's libraries. Apple's processors also run nothing without a signature.
like_linux() { # processor
    export LD_LIBRARY_PATH=$tools/llvm/usr/lib/x86_64-linux-gnu
    "$llvm/llvm-nm" --dynamic --defined-only "$natives/linux-x86_64/libquorate.so" | grep -o 'Java_.*' | sort >"$work/exports"
    "$llvm/llvm-objdump" --macho --exports-trie "$natives/macos-$1/libquorate.dylib" | grep -o 'Java_.*' | sort | diff - "$work/exports"
    "$llvm/llvm-otool" -L "$natives/macos-$1/libquorate.dylib" >"$work/needed"
    if grep -Ev 'libquorate|^\s/(usr/lib|System/Library)/' "$work/needed"; then return 1; fi
    [ "$1" = x86_64 ] || "$tools/python/bin/python" tests/platforms/signed.py "$natives/macos-$1/libquorate.dylib"
}

# Whether no symbol has a later version.
needs_only_glibc_2_17() { # processor
    [ "$(readelf --version-info "$natives/linux-$1/libquorate.so" | grep -o 'GLIBC_[0-9A-Z._]*' | sort --version-sort | tail -n 1)" = GLIBC_2.17 ]
}

# program JAVA FOLDER CODE: runs the code for each of 50 keys of the store in the folder.
program() {
    cat >"$work/program.clj" <<END
(require '[quorate.kv :as kv])
(with-open [store (kv/open {:this-server "a", :servers ["a"], :log-directory "$2"})]
  (dotimes [n 50] $3))
(shutdown-agents)
END
    "$1" -cp "$classpath" clojure.main "$work/program.clj"
}

moves() { # the JVM that writes a store, the one that reads it
    local folder
    folder=$(mktemp -d -p "$work")
    program "$1" "$folder" '(kv/put!! store (str "key/" n) {:n n})'
    program "$2" "$folder" '(assert (= {:n n} (:value (kv/get!! store (str "key/" n)))))'
}

jvms=(java "$@")
if [ -n "${QUORATE_ARM_JDK:-}" ]; then jvms+=(on_arm); else echo "SKIP ARM64: name a JDK for it in QUORATE_ARM_JDK"; fi
for java in "${jvms[@]}"; do
    check "$java: the boundary with the JVM" "$java" -Xcheck:jni -cp "$work/classes:$work/libraries" quorate.jni.ReleaseTest
    check "$java: three servers outlive their leader" "$java" -Xcheck:jni -cp "$classpath:$root/tests/platforms" clojure.main -m cluster "$(mktemp -d -p "$work")"
    [ "$java" != java ] || continue
    check "$java: this machine reads its store" moves "$java" java
    check "$java: it reads this machine's store" moves java "$java"
done
for processor in aarch64 x86_64; do
    check "musl loads the library for $processor" with_musl $processor
    check "the library for $processor needs only glibc 2.17" needs_only_glibc_2_17 $processor
    check "macOS's library for $processor has the form that it needs" like_linux $processor
done
check "Windows, as far as Wine allows" tests/platforms/windows/run.sh
[ ! -f "$work/out" ] || sed -n '/^SKIP /p' "$work/out"
summary

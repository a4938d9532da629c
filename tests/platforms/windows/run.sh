#!/usr/bin/env bash
# Tests the Windows library with a Windows JVM under Wine, after `dev/platforms/build.sh windows-x86_64 linux-x86_64`.
# QUORATE_LIBRARY may name another library for Linux, and QUORATE_CLASSPATH classes that are compiled already.
# The last line is "N passed, N failed".
set -euo pipefail
cd "$(dirname "$0")/../../.."
# shellcheck source=tests/check.sh
. tests/check.sh
# shellcheck source=tests/platforms/windows/wine.sh
. tests/platforms/windows/wine.sh

dll=$PWD/target/natives/windows-x86_64/quorate.dll
linux=${QUORATE_LIBRARY:-$PWD/target/natives/linux-x86_64/libquorate.so}

# The C runtime, api-ms-win-crt-*, is part of Windows 10.
needs_only_system_dlls() {
    objdump --private-headers "$dll" | sed -n 's/^\s*DLL Name: //p' >"$work/needed"
    grep -iq kernel32 "$work/needed"
    if grep -Eiv '^(advapi32|bcrypt|bcryptprimitives|kernel32|ntdll|userenv|ws2_32|api-ms-win-(core|crt)-.*)\.dll$' "$work/needed"; then return 1; fi
}

check "the DLL needs only those of Windows" needs_only_system_dlls
if grep -qx VERSION_CODENAME=bookworm /etc/os-release; then
    echo "SKIP Windows: under Debian 12's Wine 8.0, Java 25 crashes when it lists the network interfaces"
    summary
    exit
fi

trap 'stop_wine; rm -rf "$work"' EXIT
start_wine "$work/wine"
java=$work/wine/java
temp=$work/wine/temp

# As in the jar.
mkdir -p "$work/libraries/native/windows-x86_64"
cp "$dll" "$work/libraries/native/windows-x86_64/"
javac --release 25 -encoding UTF-8 -d "$work/classes" clj/java/quorate/jni/*.java tests/bridge/quorate/jni/*.java
classpath=${QUORATE_CLASSPATH:-}
if [ -z "$classpath" ]; then
    lein with-profile default,compiled compiled-classes >&2
    classpath=$(lein with-profile +compiled classpath)
fi
classpath+=:$work/libraries:$PWD/tests/platforms
windows_classpath=Z:${classpath//:/;Z:}

boundary() { timeout 600 "$java" -Xcheck:jni -cp "Z:$work/classes;Z:$work/libraries" quorate.jni.ReleaseTest; }

leaves_one_copy() {
    boundary
    boundary
    [ "$(find "$temp" -name 'quorate-*.dll' | wc -l)" = 1 ]
}

on_windows() { timeout 1800 "$java" -cp "$windows_classpath" clojure.main -m "$@"; }

on_both() {
    timeout 1800 java -XX:TieredStopAtLevel=1 -Dquorate.library="$linux" -Dwindows.java="$java" -Dwindows.classpath="$windows_classpath" \
        -Djava.io.tmpdir="$work" -cp "$classpath" clojure.main -m windows.mixed "$@"
}

check "the boundary with the JVM" boundary
check "copies of the DLL do not pile up" leaves_one_copy
check "three servers outlive their leader" on_windows cluster "Z:$(mktemp -d -p "$work")"
check "test clusters and embedded nodes" on_windows windows.embedded
check "a client of Linux servers" on_both client
check "a server on sled is killed and restarted" on_both server sled
check "a server on fjall is killed and restarted" on_both server fjall
check "Linux recovers the partitions of a killed node" on_both recovery
summary

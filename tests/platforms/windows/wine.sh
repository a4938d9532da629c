# shellcheck shell=bash
# start_wine FOLDER: fetches Wine and a JDK for Windows into target/platforms, and sets up a Windows installation in FOLDER.
# Afterwards FOLDER/java runs that JVM, with FOLDER/temp as its temporary directory. stop_wine ends all its processes.
# shellcheck source=dev/platforms/debian.sh
. dev/platforms/debian.sh

fetch_jdk() { # folder, version
    [ -f "$1/Library/lib/jvm/bin/java.exe" ] && return
    command -v micromamba >/dev/null || { echo "There is no micromamba, which fetches a JDK for Windows from conda-forge." >&2; return 1; }
    echo "Fetching JDK $2 for Windows"
    micromamba create --yes --quiet --root-prefix "${1%/*}/conda" --prefix "$1" --platform win-64 --override-channels -c conda-forge "openjdk=$2"
}

start_wine() {
    local tools=$PWD/target/platforms version=25
    local wine=$tools/wine/usr jdk=$tools/windows-jdk-$version system=$1/prefix/drive_c/windows/system32
    unpack "$tools/wine" "install --download-only --reinstall wine64 libwine libz-mingw-w64"
    fetch_jdk "$jdk" "$version"
    # Debian's wrapper, and the script that would install zlib1.dll, know only /usr.
    ln -sf wineserver64 "$wine/lib/wine/wineserver"
    mkdir -p "$system" "$1/temp"
    cp "$wine/x86_64-w64-mingw32/lib/zlib1.dll" "$system/"
    ZIG_GLOBAL_CACHE_DIR=$tools/cache/zig "$tools/python/bin/python" -m ziglang cc -target x86_64-windows-gnu -shared \
        -o "$system/bcryptprimitives.dll" tests/platforms/windows/bcryptprimitives.c -ladvapi32
    # Without mscoree and mshtml, Wine does not download Mono and Gecko.
    cat >"$1/java" <<END
#!/bin/sh
export WINEPREFIX="$1/prefix" WINEDEBUG=-all WINEDLLOVERRIDES="mscoree,mshtml,winemenubuilder.exe=" LC_ALL=C.UTF-8
export LD_LIBRARY_PATH="$wine/lib/x86_64-linux-gnu" DISPLAY=
exec "$wine/lib/wine/wine64" "$jdk/Library/lib/jvm/bin/java.exe" -XX:TieredStopAtLevel=1 -XX:+UseSerialGC \\
    -XX:ErrorFile="Z:$1/crash.log" -Djava.io.tmpdir="Z:$1/temp" "\$@"
END
    chmod +x "$1/java"
    wineserver=(env WINEPREFIX="$1/prefix" "$wine/lib/wine/wineserver64")
    # Wine's services must outlive the first JVM, or those of a later one would keep its output open.
    "${wineserver[@]}" --persistent
    "$1/java" -version >"$1/version" 2>&1 </dev/null || { cat "$1/version" >&2; return 1; }
}

stop_wine() {
    [ -z "${wineserver+set}" ] || "${wineserver[@]}" --kill
}

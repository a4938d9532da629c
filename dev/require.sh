#!/usr/bin/env bash
# Fails unless the named toolchains are on the PATH and recent enough: dev/require.sh rust jdk maven node python go gcc
set -euo pipefail

# require NAME MINIMUM COMMAND...: the first number that the command prints is the version.
require() {
    local name=$1 minimum=$2 said
    shift 2
    if ! command -v "$1" >/dev/null; then
        echo "$name $minimum or newer is needed. Install it, and put $1 on the PATH." >&2
        return 1
    fi
    # With these variables, a JVM would first repeat its options.
    said=$(env -u JAVA_TOOL_OPTIONS -u JDK_JAVA_OPTIONS -u _JAVA_OPTIONS "$@" 2>&1) ||
        { printf '%s does not run:\n%s\n' "$(command -v "$1")" "$said" >&2; return 1; }
    # Not the numbers of a terminal's escape sequences, which some Mavens print even in batch mode.
    [[ $said =~ (^|[^[0-9\;])([0-9]+(\.[0-9]+)*) ]] || { echo "$* names no version: $said" >&2; return 1; }
    printf '%s\n' "$minimum" "${BASH_REMATCH[2]}" | sort -C -t . -k 1,1n -k 2,2n && return
    echo "$name $minimum or newer is needed, but $(command -v "$1") is ${BASH_REMATCH[2]}." \
        "Put a newer one first on the PATH." >&2
    return 1
}

status=0
for toolchain; do
    case $toolchain in
        rust) require Rust 1.100 rustc --version && require Cargo 1.100 cargo --version ;;
        jdk) require JDK 25 javac -version ;;
        maven) require Maven 3.10 mvn --batch-mode --quiet --version ;;
        node) require Node.js 26 node --version ;;
        python) require Python "$(<"$(dirname "$0")/../.python-version")" python3 --version ;;
        go) require Go 1.27 go version ;;
        gcc) require GCC 16 gcc -dumpversion ;;
        *) echo "$0 does not know $toolchain." >&2 && false ;;
    esac || status=1
done
exit $status

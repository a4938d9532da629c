#!/bin/bash
# Runs bench.PART with the dependencies of benches/PART/pom.xml: benches/with-peers.sh PART [OPTION...]
# QUORATE_LIBRARY selects an existing native library, and QUORATE_CLASSPATH existing classes, such as a server jar.
set -euo pipefail
cd "$(dirname "$0")/.."
export QUORATE_PROFILE=release
part=$1
shift
pom=benches/$part/pom.xml peers=$PWD/target/$part.classpath

need() { command -v "$1" >/dev/null || { echo "$part: $1 is missing. Install $2." >&2; exit 1; }; }

need java "a JDK, 17 or newer"
if [ ! "$peers" -nt "$pom" ]; then
    need mvn Maven
    mvn -q -B -f "$pom" org.apache.maven.plugins:maven-dependency-plugin:3.6.1:build-classpath \
        -Dmdep.outputFile="$peers" -Dmdep.regenerateFile=true
fi
if [ -z "${QUORATE_CLASSPATH:-}" ]; then
    need lein Leiningen
    QUORATE_CLASSPATH=$(lein "do" native-library, server-classes | tail -n 1)
fi

exec java -Dquorate.library="${QUORATE_LIBRARY:-$PWD/target/release/libquorate.so}" \
    -cp "$QUORATE_CLASSPATH:benches/clojure:$(cat "$peers")" clojure.main -m "bench.$part" "$@"

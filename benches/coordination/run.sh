#!/bin/bash
# Compares locks, queues and atoms with ZooKeeper and Curator. See docs/benchmarks.md.
#   benches/coordination/run.sh [--quick] [--only own-lock,put] [--rounds R] [--seconds S]
# QUORATE_LIBRARY and QUORATE_CLASSPATH (such as a server jar) together select an existing build.
set -euo pipefail
cd "$(dirname "$0")/../.."
export QUORATE_PROFILE=release
pom=benches/coordination/pom.xml peers=$PWD/target/coordination.classpath

need() { command -v "$1" >/dev/null || { echo "coordination: $1 is missing. Install $2." >&2; exit 1; }; }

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
    -cp "$QUORATE_CLASSPATH:benches/clojure:$(cat "$peers")" clojure.main -m bench.coordination "$@"

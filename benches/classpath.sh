#!/usr/bin/env bash
# Prints the class path of the benchmarks in Clojure, with the libraries of these parts: benches/classpath.sh PART...
set -euo pipefail
cd "$(dirname "$0")/.."

classpath=$PWD/benches/clojure
for part in "$@"; do
    pom=benches/$part/pom.xml resolved=$PWD/target/$part.classpath
    [ -f "$pom" ] || continue
    if [ ! "$resolved" -nt "$pom" ]; then
        dev/require.sh maven
        mvn -q -B -f "$pom" org.apache.maven.plugins:maven-dependency-plugin:3.11.0:build-classpath \
            -Dmdep.outputFile="$resolved" -Dmdep.regenerateFile=true >&2
    fi
    classpath+=:$(cat "$resolved")
done
echo "$classpath"

#!/usr/bin/env bash
# Tests ring servers as processes: HTTP requests, refusals at the start, durability, three nodes, the loader.
# Usage: tests/cluster/run.sh [[--without] namespace...]. The last line is "N passed, N failed".
set -euo pipefail
cd "$(dirname "$0")/../.."
# Some tests use file names with non-ASCII characters.
export LC_ALL=C.UTF-8

# From compiled classes each of the many servers starts within a second.
classpath=$(lein with-profile -dev,+compiled "do" native-library, compiled-classes, classpath | tail -n 1)
library=$(realpath -- "${QUORATE_LIBRARY:-${CARGO_TARGET_DIR:-target}/${QUORATE_PROFILE:-checks}/libquorate.so}")

# The JVM loads the classes of the many servers from an archive of its own, which takes a third of the processor time. For that they must be in jars.
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
compiled=$(tr : '\n' <<<"$classpath" | grep /target/compiled/)
jar --create --no-compress --file "$work/server.jar" -C "$compiled" . -C clj/resources .
servers=$work/server.jar:$(tr : '\n' <<<"$classpath" | grep '\.jar$' | paste -sd:)
java -XX:ArchiveClassesAtExit="$work/server.jsa" -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xlog:cds=off -Xlog:cds+dynamic=off \
     "-Dquorate.library=$library" -cp "$servers" clojure.main -e "(require 'quorate.ring.main)"

java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC \
     "-Dquorate.library=$library" \
     "-Dquorate.server.classpath=$servers" \
     "-Dquorate.server.archive=$work/server.jsa" \
     -cp "$classpath:$PWD/tests/cluster" clojure.main -m quorate.cluster.runner "$@" </dev/null

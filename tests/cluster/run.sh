#!/usr/bin/env bash
# Tests ring servers as processes: HTTP requests, refusals at the start, durability, three nodes, the loader.
# Usage: tests/cluster/run.sh [namespace...]. The last line is "N passed, N failed, N skipped".
set -euo pipefail
cd "$(dirname "$0")/../.."
# Some tests use file names with non-ASCII characters.
export LC_ALL=C.UTF-8
PATH=$PATH:$PWD/target/promtool # see dev/deps.sh
# shellcheck source=dev/short-jvms.sh
. dev/short-jvms.sh

# From an archive of their classes, each of the many servers starts within a second.
built=$(lein "do" native-library, server-classes, with-profile -dev,+compiled classpath)
{ read -r archive; read -r servers; read -r classpath; } < <(tail -n 3 <<<"$built")
library=$(realpath -- "${QUORATE_LIBRARY:-${CARGO_TARGET_DIR:-target}/${QUORATE_PROFILE:-checks}/libquorate.so}")

# shellcheck disable=SC2086  # a list of options
java $short_jvm "-Dquorate.server.options=$short_jvm" -Dclojure.spec.skip-macros=true \
     "-Dquorate.library=$library" \
     "-Dquorate.server.classpath=$servers" \
     "-Dquorate.server.archive=$archive" \
     "-XX:SharedArchiveFile=$archive" -cp "$servers:$classpath:$PWD/tests/cluster" clojure.main -m quorate.cluster.runner "$@" </dev/null

#!/usr/bin/env bash
# Runs the examples of the last release, and those in its manual, on the current classes: [ONLY=regex] tests/released/manual.sh.
set -euo pipefail
shopt -s inherit_errexit
cd "$(dirname "$0")/../.."
# shellcheck source=dev/releases.sh
. dev/releases.sh
# shellcheck source=dev/short-jvms.sh
. dev/short-jvms.sh
# shellcheck source=dev/test/jvm.sh
. dev/test/jvm.sh

root=$PWD
release=$(mktemp -d)
trap 'rm -rf "$release"' EXIT
git archive "$(commit_of "$(last_release)")" README.md docs examples tests/workers | tar -x -C "$release"

lein with-profile +test native-library
# From the sources, each server would take so long to start that a busy machine makes its test time out.
build_classes
{ read -r archive; read -r servers; read -r classpath; } <"$classes"
# Without the current examples, so that none can stand in for a released one.
current=$(tr : '\n' <<<"$classpath" | grep -v "^$root/examples/" | paste -sd:)
library=$(realpath -e -- "${QUORATE_LIBRARY:-${CARGO_TARGET_DIR:-target}/${QUORATE_PROFILE:-checks}/libquorate.so}")

# The tests find pages and examples in the working directory.
cd "$release"
# shellcheck disable=SC2086  # a list of options
java $short_jvm --enable-native-access=ALL-UNNAMED -Dclojure.spec.skip-macros=true \
    -Djava.util.logging.config.file="$root/clj/resources/quorate/logging.properties" \
    -Dclojure.tools.logging.factory=clojure.tools.logging.impl/jul-factory \
    -Dquorate.library="$library" -Dquorate.server.options="$short_jvm" \
    -Dquorate.server.archive="$archive" -Dquorate.server.classpath="$servers" \
    -cp "$servers:$current:$root/tests/cluster$(printf ':%s' "$release"/examples/{kv-fluree,kv-reducer,orders}/src)" \
    clojure.main -m quorate.released.manual "${ONLY:-}" </dev/null

#!/usr/bin/env bash
# Upgrades three servers of an earlier release to the present sources, one by one, under load: dev/upgrade.sh RELEASE.
# RELEASE is a number from tests/released/README.md, or a commit.
# Builds the earlier release once, below target/upgrade. Exits with 0 if no write was lost or doubled and each server's upgrade caused
# at most one election, if a client of each release worked throughout, if embedded stores kept their queues, logs and locks,
# if the replicas of a reducer stayed equal, and if a mixed cluster changed its leaders and members.
# QUORATE_LIBRARY and QUORATE_RELEASED_LIBRARY may name native libraries of the present sources and of RELEASE, which are then not built.
set -euo pipefail
shopt -s inherit_errexit
cd "$(dirname "$0")/.."
# shellcheck source=dev/releases.sh
. dev/releases.sh

upgrade_seconds=1200    # a generous time limit
from=${1:?Name the release to upgrade from: make upgrade FROM=0.5.0}
commit=$(commit_of "$from")
new=$PWD
old=$new/target/upgrade/${commit:0:7}
compiled=$(mktemp -d)
trap 'rm -rf "$compiled"' EXIT

if [ ! -d "$old" ]; then
    rm -rf "$old.part"
    mkdir -p "$old.part"
    git archive "$commit" | tar -x -C "$old.part"
    mv "$old.part" "$old"
fi

# library FOLDER TARGET GIVEN: prints the path of the library GIVEN, or else of one built from FOLDER with the profile of the tests.
library() {
    [ -n "$3" ] || (cd "$1" && CARGO_TARGET_DIR=$2 cargo build --locked --profile checks -p quorate-bridge >&2)
    realpath -e -- "${3:-$2/checks/libquorate.so}"
}

# classpath FOLDER LIBRARY NAME: prints a server's classpath. Compiles its namespaces first, so that it starts within a second.
classpath() {
    local path
    mkdir "$compiled/$3"
    (cd "$1" && QUORATE_LIBRARY=$2 lein javac >&2)
    path=$(cd "$1" && QUORATE_LIBRARY=$2 lein with-profile -dev classpath)
    java -Dclojure.compile.path="$compiled/$3" -cp "$compiled/$3:$path" clojure.main -e "(compile 'quorate.ring.main)" >/dev/null
    printf '%s\n' "$compiled/$3:$path"
}

# cluster_version FOLDER: prints the cluster version of the sources in FOLDER. 0.3.0 calls it LEVEL; 0.2.0 has none.
cluster_version() {
    local base=$1/native/base/src
    [ -d "$base" ] || base=$1/native/engine/src/base # up to 0.5.0
    if [ -d "$base" ]; then
        sed -En 's/^pub const (CLUSTER_VERSION|LEVEL): u16 = ([0-9]+);$/\2/p' "$base"/*.rs
    else
        echo 0
    fi
}

old_library=$(library "$old" "$old/target" "${QUORATE_RELEASED_LIBRARY:-}")
new_library=$(library "$new" "$(realpath -m -- "${CARGO_TARGET_DIR:-target}")" "${QUORATE_LIBRARY:-}")
old_classpath=$(classpath "$old" "$old_library" old)
new_classpath=$(classpath "$new" "$new_library" new)

# run NAMESPACE: runs one part of the test.
run() {
    timeout --foreground "$upgrade_seconds" java -cp "$new_classpath:$new/tests/cluster:$new/tests/clj" clojure.main -m "$1" \
        "$old_library" "$old_classpath" "$(cluster_version "$old")" \
        "$new_library" "$new_classpath" "$(cluster_version "$new")" </dev/null
}

run quorate.cluster.upgrade
# Release 0.2.0 has no queues, logs or locks, and no routes for managing members.
if [ "$(cluster_version "$old")" -gt 0 ]; then
    run quorate.cluster.upgrade-mixed
    run quorate.cluster.upgrade-embedded
fi

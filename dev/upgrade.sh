#!/usr/bin/env bash
# Upgrades three servers of an earlier release to the present sources, one by one, under load: dev/upgrade.sh COMMIT.
# Builds the earlier release once, below target/upgrade. Exits with 0 if no write was lost or doubled and each server's upgrade caused
# at most one election.
set -euo pipefail
shopt -s inherit_errexit
cd "$(dirname "$0")/.."

upgrade_seconds=1200    # a generous time limit
from=${1:?Name the release to upgrade from: make upgrade FROM=31e8860}
commit=$(git rev-parse --verify --quiet "$from^{commit}") || { echo "This repository has no commit $from. Set FROM to a commit or tag of an earlier release." >&2; exit 2; }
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

# build FOLDER TARGET: builds the library with the profile of the tests, and the Java classes, from the sources in FOLDER.
build() {
    (cd "$1" && CARGO_TARGET_DIR=$2 cargo build --locked --profile checks -p quorate-bridge \
        && QUORATE_LIBRARY=$2/checks/libquorate.so lein javac >&2)
}

# classpath FOLDER TARGET NAME: prints a server's classpath. Compiles its namespaces first, so that it starts within a second.
classpath() {
    local path
    mkdir "$compiled/$3"
    path=$(cd "$1" && QUORATE_LIBRARY=$2/checks/libquorate.so lein with-profile -dev classpath)
    java -Dclojure.compile.path="$compiled/$3" -cp "$compiled/$3:$path" clojure.main -e "(compile 'quorate.ring.main)" >/dev/null
    printf '%s\n' "$compiled/$3:$path"
}

old_target=$old/target
new_target=$(realpath -m -- "${CARGO_TARGET_DIR:-target}")
build "$old" "$old_target"
build "$new" "$new_target"
old_classpath=$(classpath "$old" "$old_target" old)
new_classpath=$(classpath "$new" "$new_target" new)
level=$(sed -n 's/^pub const LEVEL: u16 = \([0-9]*\);$/\1/p' native/engine/src/base/level.rs)

timeout --foreground "$upgrade_seconds" java -cp "$new_classpath:$new/tests/cluster" clojure.main -m quorate.cluster.upgrade \
    "$old_target/checks/libquorate.so" "$old_classpath" "$new_target/checks/libquorate.so" "$new_classpath" "$level" </dev/null

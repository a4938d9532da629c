#!/usr/bin/env bash
# Upgrades servers and embedded members of the last release to the present sources, under load: dev/upgrade.sh [RELEASE].
# tests/released/README.md says what it checks. Builds that release once, below target/upgrade.
# QUORATE_LIBRARY and QUORATE_RELEASED_LIBRARY may name native libraries of the present sources and of RELEASE, which are then not built.
set -euo pipefail
shopt -s inherit_errexit
cd "$(dirname "$0")/.."
# shellcheck source=dev/releases.sh
. dev/releases.sh
# shellcheck source=dev/short-jvms.sh
. dev/short-jvms.sh

upgrade_seconds=1200    # a generous time limit
from=$(last_release)
commit=$(commit_of "$from")
if [ "${1:-$from}" != "$from" ]; then
    echo "Only the servers of $from can be upgraded one by one. Use: make upgrade FROM=$from" >&2
    exit 2
fi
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
    # shellcheck disable=SC2086  # a list of options
    java $short_jvm -Dclojure.compile.path="$compiled/$3" -cp "$compiled/$3:$path" \
        clojure.main -e "(compile 'quorate.ring.main)" >/dev/null
    printf '%s\n' "$compiled/$3:$path"
}

old_library=$(library "$old" "$old/target" "${QUORATE_RELEASED_LIBRARY:-}")
new_library=$(library "$new" "$(realpath -m -- "${CARGO_TARGET_DIR:-target}")" "${QUORATE_LIBRARY:-}")
old_classpath=$(classpath "$old" "$old_library" old)
new_classpath=$(classpath "$new" "$new_library" new)

for part in upgrade upgrade-mixed upgrade-embedded; do
    # shellcheck disable=SC2086  # a list of options
    timeout --foreground "$upgrade_seconds" java $short_jvm --enable-native-access=ALL-UNNAMED \
        -cp "$new_classpath:$new/tests/cluster:$new/tests/clj" clojure.main -m "quorate.cluster.$part" \
        "$old_library" "$old_classpath" "$new_library" "$new_classpath" </dev/null
done

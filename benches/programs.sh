# shellcheck shell=bash disable=SC2034,SC2154  # the parts' prepare.sh read this file
# Builds the programs that several parts compare with, below target.
# shellcheck source=dev/releases.sh
. dev/releases.sh

# measured SYSTEM: succeeds unless the options leave it out.
measured() { [[ ${options[*]} != *--systems* || ${options[*]} == *"$1"* ]]; }

# Builds a current etcd from source, unless ETCD names one. Distributions have old releases.
build_etcd() {
    local version=v3.7.5
    [ -z "${ETCD:-}" ] || return 0
    export ETCD=$PWD/target/etcd-$version/etcd
    [ ! -x "$ETCD" ] || return 0
    mkdir -p "${ETCD%/*}"
    (
        cd "${ETCD%/*}" || exit
        # `go install` refuses the module, because it has replace directives.
        [ -f go.mod ] || go mod init etcd
        go get "go.etcd.io/etcd/server/v3@$version"
        CGO_ENABLED=0 go build -mod=mod -o etcd go.etcd.io/etcd/server/v3
    )
}

# build_release RELEASE LIBRARY CLASSPATH [FOLDER]: sets release_library and release_classpath. It builds those that are
# given as empty from the release's commit, in FOLDER.
build_release() {
    local commit old
    release_library=$2 release_classpath=$3
    [ -z "$release_library" ] || [ -z "$release_classpath" ] || return 0
    commit=$(commit_of "$1")
    old=$(realpath -m -- "${4:-target/upgrade/${commit:0:7}}")
    if [ ! -d "$old" ]; then
        rm -rf "$old.part"
        mkdir -p "$old.part"
        git archive "$commit" | tar -x -C "$old.part"
        mv "$old.part" "$old"
    fi
    [ -n "$release_library" ] ||
        (cd "$old" && CARGO_TARGET_DIR=$old/target cargo build --locked --release -p quorate-bridge)
    release_library=$(realpath -e -- "${release_library:-$old/target/release/libquorate.so}")
    [ -n "$release_classpath" ] || release_classpath=$(cd "$old" &&
        CARGO_TARGET_DIR=$old/target QUORATE_LIBRARY=$release_library lein server-classes | tail -n 1)
}

# Builds the release that bench.launcher compares with, unless the variables name its library and class path.
build_baseline() {
    local release=0.5.0
    build_release $release "${QUORATE_RELEASED_LIBRARY:-}" "${QUORATE_RELEASED_CLASSPATH:-}"
    export QUORATE_RELEASED_LIBRARY=$release_library QUORATE_RELEASED_CLASSPATH=$release_classpath
    export QUORATE_RELEASED_SCRIPT=$PWD/target/quorate-$release.sh
    git show "$(commit_of $release):bin/quorate" >"$QUORATE_RELEASED_SCRIPT"
}

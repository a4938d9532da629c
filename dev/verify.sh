#!/usr/bin/env bash
# Runs all checks that are not tests, then names those that failed. Changes no source file.
set -uo pipefail
cd "$(dirname "$0")/.." || exit

export QUORATE_PROFILE=${QUORATE_PROFILE:-checks}
# Half of the processor time for programs that run for some seconds.
export JAVA_TOOL_OPTIONS="-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"
failed=()

# check NAME COMMAND...: shows the command's output only if it fails.
check() {
    local name=$1 output
    shift
    if output=$("$@" 2>&1 </dev/null); then
        printf 'ok      %s\n' "$name"
    else
        printf 'FAILED  %s\n%s\n' "$name" "$output"
        failed+=("$name")
    fi
}

rust_lints() {
    RUSTC_WORKSPACE_WRAPPER=$PWD/dev/rustc-for-lints.sh cargo build --locked --profile checks --workspace --all-targets --keep-going
}

engine_without_jni() {
    local tree
    tree=$(cargo tree --locked -p quorate-engine --edges normal,build --prefix none) || return 1
    if grep -E '^jni(-sys)? ' <<<"$tree"; then
        echo "quorate-engine depends on jni; only native/bridge may."
        return 1
    fi
}

clojure_warnings() {
    # A quarter faster without clojure.spec, which checks the sources when they are compiled for the tests.
    java -Dclojure.spec.skip-macros=true -cp "$classpath:tests/cluster" clojure.main dev/warnings.clj clj/src clj/dev dev/deps tests
}

java_warnings() {
    local classes sources status
    classes=$(mktemp -d)
    sources=$(find clj/java clj/junit tests -name '*.java')
    # shellcheck disable=SC2086  # a list of files
    [ -z "$sources" ] || javac --release 17 -Xlint:all,-path -Werror -cp "$classpath" -d "$classes" $sources
    status=$?
    rm -rf "$classes"
    return $status
}

# Of what programs in Java use.
javadoc_warnings() {
    local pages sources status
    pages=$(mktemp -d)
    sources=$(find clj/java/quorate/java clj/junit -name '*.java')
    # shellcheck disable=SC2086  # a list of files
    javadoc -quiet -Xdoclint:all -Werror --release 17 -sourcepath clj/java -cp "$classpath" -d "$pages" $sources
    status=$?
    rm -rf "$pages"
    return $status
}

# In the page's folder: biome reads all that is below the present one, and crashes on what `make dist` fetches into target.
# Qwik is a framework that the page does not use.
page_lints() (
    cd clj/resources/quorate/page &&
        biome lint --only=correctness --only=security --skip=correctness/useQwikValidLexicalScope --error-on-warnings .
)

# gofmt itself succeeds whatever it finds.
go_format() {
    local differences
    differences=$(gofmt -d benches) || return 1
    echo "$differences"
    [ -z "$differences" ]
}

classpath=$(lein "do" native-library, javac, with-profile +dev,+test classpath | tail -n 1) || exit 1

if cargo fmt --version >/dev/null 2>&1; then
    check "cargo fmt"                  cargo fmt --all --check
else
    printf 'skipped cargo fmt (not installed)\n'
fi
if cargo clippy --version >/dev/null 2>&1; then
    check "clippy and rustdoc"         rust_lints
else
    printf 'skipped clippy and rustdoc (clippy is not installed)\n'
fi
check "the engine does not use jni"    engine_without_jni
check "javac -Xlint:all"               java_warnings
check "javadoc"                        javadoc_warnings
check "reflection and boxed math"      clojure_warnings
if command -v clj-kondo >/dev/null; then
    check "clj-kondo"                  clj-kondo --lint clj tests
else
    printf 'skipped clj-kondo (not installed)\n'
fi
if command -v shellcheck >/dev/null; then
    check "shellcheck"                 shellcheck -x .ci/run bin/* dev/*.sh dev/platforms/*.sh tests/*.sh tests/*/*.sh
else
    printf 'skipped shellcheck (not installed)\n'
fi
if command -v biome >/dev/null; then
    check "biome"                      page_lints
else
    printf 'skipped biome (not installed)\n'
fi
if command -v gofmt >/dev/null; then
    check "gofmt"                      go_format
else
    printf 'skipped gofmt (not installed)\n'
fi
if command -v mypy >/dev/null; then
    check "mypy"                       mypy --strict --cache-dir /dev/null benches/*.py tests/*/*.py
else
    printf 'skipped mypy (not installed)\n'
fi

[ ${#failed[@]} -eq 0 ] || { printf 'Failed: %s\n' "$(IFS=,; echo "${failed[*]}")"; exit 1; }

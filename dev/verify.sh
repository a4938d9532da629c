#!/usr/bin/env bash
# Runs all checks that are not tests, then names those that failed. Changes no source file.
# Usage: dev/verify.sh [rust|others]. The others need nothing that Cargo builds. CLJ_KONDO=1 adds clj-kondo.
set -uo pipefail
cd "$(dirname "$0")/.." || exit

export QUORATE_PROFILE=${QUORATE_PROFILE:-checks}
# shellcheck source=dev/short-jvms.sh
. dev/short-jvms.sh
export JAVA_TOOL_OPTIONS=$short_jvm
# See dev/deps.sh.
PATH=$PWD/target/typescript/bin:$PWD/target/mypy/bin:$PATH:$PWD/target/biome/bin:$PWD/target/actionlint/bin
failed=()
classes=$(mktemp -d)
trap 'rm -rf "$classes"' EXIT

# check NAME COMMAND...: shows the command's output only if it fails.
check() {
    local name=$1 began=$SECONDS output
    shift
    if output=$("$@" 2>&1 </dev/null); then
        printf 'PASS %s (%d s)\n' "$name" $((SECONDS - began))
    else
        printf 'FAIL %s\n%s\n' "$name" "$output"
        failed+=("$name")
    fi
}

rustdoc_warnings() {
    RUSTDOCFLAGS="-D warnings -A rustdoc::private-intra-doc-links" \
        cargo doc --locked --profile checks --workspace --all-features --no-deps --document-private-items
}

# Clippy has no lint for `let (a, b) = (x, y);`.
one_binding_per_let() {
    local pattern='(?m)^ *let \([^;={]*\)(: [^=;]*)? =\s*\((?:[^();]|(\((?:[^()]|(?2))*\)))*\);\n' found
    found=$(find benches examples native tests -name target -prune -o -name '*.rs' -print |
        grep -vxFf dev/legacy-files.txt | xargs grep -HPzo "$pattern" | tr -d '\0')
    [ -z "$found" ] || { printf 'Write one let for each binding:\n%s\n' "$found"; return 1; }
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
    java -Dclojure.spec.skip-macros=true -cp "$classes:$classpath:tests/cluster" clojure.main dev/warnings.clj \
        clj/src clj/server clj/fluree clj/dev dev/deps tests
}

# Leaves the classes that clojure_warnings needs.
java_warnings() {
    local sources
    # The integrations and their tests need other class paths, so their own builds apply these options.
    sources=$(find clj/java clj/junit tests -path tests/integrations -prune -o -name '*.java' -print)
    # shellcheck disable=SC2086  # a list of files
    javac --release 25 -encoding UTF-8 -Xlint:all,-path -Werror -cp "$classpath" -d "$classes" $sources
}

# Of what programs in Java use.
javadoc_warnings() {
    local pages sources status
    pages=$(mktemp -d)
    sources=$(find clj/java/quorate/java clj/junit -name '*.java')
    # shellcheck disable=SC2086  # a list of files
    javadoc -quiet -Xdoclint:all -Werror --release 25 -sourcepath clj/java -cp "$classpath" -d "$pages" $sources
    status=$?
    rm -rf "$pages"
    return $status
}

# In the console's folder: biome reads all that is below the present one, and crashes on what `make dist` fetches into target.
# A transaction has a field named "then", and [hidden] must win over every display rule.
console_lints() (
    cd clj/resources/quorate/page &&
        biome lint --skip=suspicious/noThenProperty --skip=complexity/noImportantStyles \
            --skip=style/noDescendingSpecificity --error-on-warnings .
)

# Checks the JSDoc annotations, against the declarations in uPlot's jar.
console_types() {
    local uplot
    uplot=$(tr : '\n' <<<"$classpath" | grep '/uplot-.*\.jar$') || return 1
    mkdir -p target/console-types/vendor "$classes/uplot"
    (cd "$classes/uplot" && jar xf "$uplot") &&
        cp "$classes"/uplot/META-INF/resources/webjars/uplot/*/dist/uPlot.d.ts target/console-types/vendor/uplot.d.ts &&
        tsc --project dev/console
}

# Prints FILE:COUNT for each source file with lines of more than 120 columns.
long_lines() {
    find benches clj dev examples native tests project.clj -name target -prune -o \
        \( -name '*.rs' -o -name '*.clj' -o -name '*.java' \) -type f -print0 |
        LC_ALL=C.UTF-8 xargs -0 grep -HcE '^.{121}' | grep -v ':0$' | LC_ALL=C sort
}

# rustfmt leaves long comments and strings alone. dev/long-lines.txt counts those that files have kept from 0.2.0.
line_lengths() {
    long_lines | awk -F: '
        NR == FNR { allowed[$1] = $2; next }
        $2 > allowed[$1] + 0 { print $1 " has " $2 " long lines instead of " allowed[$1] + 0; failed = 1 }
        END { exit failed }' dev/long-lines.txt -
}

# gofmt itself succeeds whatever it finds.
go_format() {
    local differences
    differences=$(gofmt -d benches) || return 1
    echo "$differences"
    [ -z "$differences" ]
}

# check_with PROGRAM COMMAND...: a check named after a program, which may be missing.
check_with() {
    if command -v "$1" >/dev/null; then check "$@"; else printf 'SKIP %s is not installed\n' "$1"; fi
}

rust() {
    if cargo fmt --version >/dev/null 2>&1; then
        check "cargo fmt" cargo fmt --all --check
    else
        printf 'SKIP cargo fmt is not installed\n'
    fi
    if cargo clippy --version >/dev/null 2>&1; then
        check clippy cargo clippy --locked --profile checks --workspace --all-targets --all-features -- -D warnings
    else
        printf 'SKIP clippy is not installed\n'
    fi
    check rustdoc rustdoc_warnings
    check "one binding per let" one_binding_per_let
    check "the engine does not use jni" engine_without_jni
}

others() {
    classpath=$(lein with-profile +dev,+test classpath | tail -n 1) || exit 1
    check "javac -Xlint:all" java_warnings
    check "javadoc" javadoc_warnings
    check "reflection and boxed math" clojure_warnings
    check "lines of at most 120 columns" line_lengths
    # Optional: neither Debian nor conda-forge packages it.
    [ -z "${CLJ_KONDO:-}" ] || check clj-kondo clj-kondo --lint clj tests
    check_with shellcheck shellcheck -x .ci/run bin/* dev/*.sh dev/*/*.sh tests/*.sh tests/*/*.sh tests/platforms/*/*.sh \
        benches/*.sh benches/*/*.sh
    check_with actionlint actionlint .github/workflows/*.yml
    check_with biome console_lints
    check_with tsc console_types
    check_with gofmt go_format
    check_with mypy mypy --strict --cache-dir /dev/null tests/*/*.py examples/*/*.py
    check "the manual's site" env QUORATE_CLASSPATH="$classpath" dev/docs/test.sh
}

[ "${1:-}" = others ] || rust
[ "${1:-}" = rust ] || others
[ ${#failed[@]} -eq 0 ] || { printf 'Failed: %s\n' "$(IFS=,; echo "${failed[*]}")"; exit 1; }

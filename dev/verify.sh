#!/usr/bin/env bash
# Runs all checks that are not tests, then names those that failed. Changes no source file.
# Usage: dev/verify.sh [rust|others]. The others need nothing that Cargo builds. CLJ_KONDO=1 adds clj-kondo.
# `dev/verify.sh chromium` only tries the manual's site in a browser, for `make ci-full`.
# `dev/deps.sh ci` installs the linters. A check fails if its linter is missing.
set -uo pipefail
cd "$(dirname "$0")/.." || exit

export QUORATE_PROFILE=${QUORATE_PROFILE:-checks}
# shellcheck source=dev/short-jvms.sh
. dev/short-jvms.sh
export JAVA_TOOL_OPTIONS=$short_jvm
# See dev/deps.sh.
PATH=$PWD/target/node-linters/bin:$PWD/target/python-linters/bin:$PWD/target/actionlint/bin:$PATH
failed=()
classes=$(mktemp -d)
trap 'rm -rf "$classes"' EXIT

# check NAME COMMAND...: shows the command's output only if it fails. ONLY_CHECKS=REGEX selects checks by name.
check() {
    local name=$1 began=$SECONDS output
    shift
    [[ $name =~ ${ONLY_CHECKS:-.} ]] || return 0
    if output=$("$@" 2>&1 </dev/null); then
        printf 'PASS %s (%d s)\n' "$name" $((SECONDS - began))
    else
        [ $? -ne 127 ] || output+=$'\nInstall the missing program: dev/deps.sh ci'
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

# Sets $classpath, and $compiled to the folder of the library's classes, which it builds if the sources have changed.
compile() {
    classpath=$(lein with-profile default,compiled "do" compiled-classes, with-profile +test classpath | tail -n 1) &&
        compiled=$(tr : '\n' <<<"$classpath" | grep /target/compiled/)
}

clojure_warnings() {
    local benches
    benches=$(benches/classpath.sh coordination) || return 1
    # A quarter faster without clojure.spec, which checks the sources when they are compiled for the tests.
    java -Dclojure.spec.skip-macros=true -Dclasses="$compiled" \
        -cp "$classpath:tests/cluster:examples/ledger/v1:$benches" clojure.main dev/warnings.clj \
        clj dev/deps tests examples benches/clojure
}

stock_ring_warnings() {
    local classpath
    classpath=$(lein with-profile stock-ring classpath | tail -n 1) &&
        java -cp "$classpath" clojure.main dev/warnings.clj tests/stock-ring examples/chat
}

# In Leiningen's own JVM, as the tasks are. They are not on its class path, so those that others require come first.
leiningen_warnings() {
    local files json
    mapfile -t files < <(find dev/lein -name '*.clj' | sort | grep -vxFf dev/legacy-files.txt)
    json=$(grep -o '\[\[org.clojure/data.json.*' dev/lein/notices.clj)
    lein with-profile base update-in : assoc :eval-in :leiningen :prep-tasks [] :dependencies "$json" :aliases {} -- \
        run -m clojure.main dev/warnings.clj dev/lein/jars.clj "${files[@]}"
}

java_warnings() {
    local sources
    # The integrations and their tests need other class paths, so their own builds apply these options.
    mapfile -t sources < <(find clj/java clj/junit tests benches/side-by-side -path tests/integrations -prune -o \
        -name '*.java' -print)
    javac --release 25 -Xlint:all,-path -Werror -cp "$classpath" -d "$classes" "${sources[@]}"
}

# With optimisation, which some warnings need. Only zig has the headers for the shim in tests/platforms/windows.
c_warnings() {
    find native tests -path tests/platforms/windows -prune -o -name '*.c' -print0 |
        xargs -0 -n 1 gcc -std=c23 -Wall -Wextra -Werror -O2 -S -o /dev/null
}

# Unoptimised, because the first run compiles all dependencies, which takes minutes.
go_vet() {
    local module status=0
    for module in benches/*/go; do go vet -C "$module" -gcflags='all=-N -l -dwarf=false' ./... || status=1; done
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

rust() {
    check "cargo fmt" cargo fmt --all --check
    check "one binding per let" one_binding_per_let
    check clippy cargo clippy --locked --profile checks --workspace --all-targets --all-features -- -D warnings
    check rustdoc rustdoc_warnings
    check "the engine does not use jni" engine_without_jni
}

quick() {
    check "lines of at most 120 columns" line_lengths
    check actionlint actionlint .github/workflows/*.yml
    check "ruff check" ruff check --quiet dev examples tests
    check "ruff format" ruff format --diff --quiet dev examples tests
    check "gcc -Wall -Wextra" c_warnings
    check gofmt go_format
    check biome console_lints
    check mypy mypy --strict --cache-dir target/mypy-cache tests/*/*.py examples/*/*.py
    check shellcheck shellcheck -x .ci/run bin/* dev/*.sh dev/*/*.sh tests/*.sh tests/*/*.sh tests/platforms/*/*.sh \
        benches/*.sh benches/*/*.sh
}

slow() {
    check "go vet" go_vet
    check "the benchmarks of other Java libraries compile" mvn -q -B -f benches/peers/java/pom.xml compile
    check "Leiningen's tasks" leiningen_warnings
    compile || { echo "FAIL the sources compile"; failed+=("the sources compile"); return; }
    check tsc console_types
    check "javac -Xlint:all" java_warnings
    check "reflection, boxed math and unused names" clojure_warnings
    check "the same with Ring's own adapter" stock_ring_warnings
    # Optional: its makers publish it only on GitHub and Clojars, and neither Debian nor conda-forge packages it.
    [ -z "${CLJ_KONDO:-}" ] || check clj-kondo clj-kondo --lint clj tests
    check "javadoc and the manual's site" env QUORATE_CLASSPATH="$classpath" dev/docs/test.sh
}

case ${1:-all} in
    all) quick; slow; rust ;;
    others) quick; slow ;;
    rust) rust ;;
    chromium) check "the manual's site in Chromium" dev/docs/test.sh chromium ;;
    *) echo "Usage: $0 [rust|others|chromium]" >&2; exit 2 ;;
esac
[ ${#failed[@]} -eq 0 ] || { printf 'Failed: %s\n' "$(IFS=,; echo "${failed[*]}")"; exit 1; }

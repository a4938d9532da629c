#!/usr/bin/env bash
# Runs the tests and examples of earlier releases, taken from git, against the current jars; see README.md.
# Usage: [ONLY=regex] tests/compatibility/run.sh [RELEASE...]. The last line has the totals.
set -euo pipefail
shopt -s inherit_errexit nullglob
cd "$(dirname "$0")/../.."
# Some tests use file names with non-ASCII characters.
export LC_ALL=C.UTF-8
PATH=$PATH:$PWD/target/promtool:$PWD/target/nginx # see dev/deps.sh
# shellcheck source=dev/releases.sh
. dev/releases.sh
# shellcheck source=dev/short-jvms.sh
. dev/short-jvms.sh

# shellcheck disable=SC2046  # a list of numbers
[ $# -gt 0 ] || set -- $(releases | cut -d' ' -f1)
for release; do commit_of "$release" >/dev/null; done

only=${ONLY:-'^(?!quorate[.]cluster[.])'}
[ -n "${ONLY:-}" ] || echo "The tests of server processes are not run; ONLY=quorate.cluster runs them."
root=$PWD
results=$root/target/compatibility
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
rm -rf "$results"
mkdir -p "$results"

lein with-profile +test native-library
QUORATE_LIBRARY=$(realpath -- "${QUORATE_LIBRARY:-${CARGO_TARGET_DIR:-target}/${QUORATE_PROFILE:-checks}/libquorate.so}")
export QUORATE_LIBRARY
lein update-in : assoc :target-path "\"$work\"" -- published >/dev/null
version=$(dev/version.sh)
jars=$(printf '%s:' "$work"/quorate{,-server,-fluree}-"$version".jar)

# dependencies PROFILE: the jars of other projects, so nothing of the source tree.
dependencies() { lein with-profile "$1" classpath | tail -n 1 | tr : '\n' | grep '\.jar$' | paste -sd:; }
usual=$(dependencies +test)
# Ring's own adapter needs an older Jetty than the server's.
stock_ring=$(dependencies stock-ring)

# A copy, because the other current tests must not be on the class path.
mkdir -p "$work/runner/quorate"
cp -r tests/clj/quorate/compatibility "$work/runner/quorate"

# The released tests check what their servers print, and JDK 24 and later warn without this.
short_jvm+=" --enable-native-access=ALL-UNNAMED"
# shellcheck disable=SC2206  # a list of options
java=(java $short_jvm -Dclojure.spec.skip-macros=true)

# sources FOLDER...: the Java sources in those of the folders that exist.
sources() { for folder; do [ ! -d "$folder" ] || find "$folder" -name '*.java'; done; }

# suite NAME DEPENDENCIES FILE...: runs the tests in the files of the current folder's release, in one JVM.
suite() {
    local name=$release-$1 classpath=$jars$2 log
    shift 2
    [ $# -gt 0 ] || return 0
    log=$results/$name.log
    echo "Running $name; its output is in ${log#"$root"/}."
    "${java[@]}" -Djava.util.concurrent.ForkJoinPool.common.parallelism=2 "-Dquorate.library=$QUORATE_LIBRARY" \
        "-Dquorate.server.classpath=$classpath" "-Dquorate.server.options=$short_jvm" \
        -Dclojure.tools.logging.factory=clojure.tools.logging.impl/jul-factory \
        -cp "$classpath:$work/runner$(printf ':%s' "$PWD"/{programs,tests/{clj,cluster,stock-ring,packages}} "$PWD"/examples/*/src)" \
        clojure.main -m quorate.compatibility.runner "$release" "$only" "$results/$name.edn" "$@" </dev/null >"$log" 2>&1 ||
        echo "{:release \"$release\", :test \"$name\", :failures [\"The JVM ended early; see $log.\"]}" >>"$results/$name.edn"
}

# Runs the current folder's Maven projects for Spring Boot and ShedLock, as one test, if the release has them.
integrations() {
    local name=$release-integrations failures=
    [ -f tests/integrations/run.sh ] && grep -qP -- "$only" <<<integrations || return 0
    echo "Running $name; its output is in ${results#"$root"/}/$name.log."
    sed -i "s|<version>$release</version>|<version>$version</version>|" examples/spring-boot/pom.xml
    QUORATE_MAVEN_REPOSITORY=$work/maven tests/integrations/run.sh </dev/null >"$results/$name.log" 2>&1 ||
        failures="\"See $results/$name.log.\""
    echo "{:release \"$release\", :test \"integrations\", :failures [$failures]}" >"$results/$name.edn"
}

for release; do
    mkdir "$work/$release"
    git archive "$(commit_of "$release")" | tar -x -C "$work/$release"
    (
        cd "$work/$release"
        # The OpenAPI tests are skipped unless they find their tools here.
        mkdir -p target
        ln -s "$root/target/openapi" target/
        # This test builds the command of its own JVM, which must not warn either.
        sed -i 's/"-Xcheck:jni"/"--enable-native-access=ALL-UNNAMED" &/' tests/clj/quorate/examples_test.clj
        # Java programs are compiled against their own release, and must then run on the new jars as they are.
        mapfile -t api < <(sources clj/java clj/junit)
        mapfile -t programs < <(sources tests/java tests/packages examples/java examples/bank)
        javac -J-XX:TieredStopAtLevel=1 -nowarn --release 25 -cp "$usual" -d released-classes "${api[@]}"
        javac -J-XX:TieredStopAtLevel=1 -nowarn --release 25 -cp "released-classes:$usual" -d programs "${programs[@]}"

        needs_ring='examples\.chat|ring\.adapter\.jetty'
        mapfile -t tests < <(find tests -name '*_test.clj' | sort)
        mapfile -t with_ring < <(grep -lE "$needs_ring" "${tests[@]}")
        mapfile -t in_one_jvm < <(grep -LE "$needs_ring" "${tests[@]}" | grep -v ^tests/cluster/)
        suite programs "$usual" "${programs[@]}" tests/packages/*.clj
        suite library "$usual" "${in_one_jvm[@]}"
        suite ring "$stock_ring" "${with_ring[@]}"
        integrations
        [ -z "${ONLY:-}" ] || suite servers "$usual" tests/cluster/quorate/cluster/*_test.clj
    )
done

"${java[@]}" -cp "$usual:$work/runner" clojure.main -m quorate.compatibility.differences \
    tests/compatibility/differences.edn "$results" "$only" "$@"

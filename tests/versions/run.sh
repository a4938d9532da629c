#!/usr/bin/env bash
# Runs JVM tests against the compiled classes on the oldest and the newest supported JDK and Clojure.
#   tests/versions/run.sh [short]   the tests in short.txt, on the oldest JDK with the newest Clojure
#   tests/versions/run.sh long      the JVM tests in tests/quick.txt, on all four combinations
# Both also run VirtualThreads.java and links.clj. QUORATE_OLDEST_JDK and QUORATE_NEWEST_JDK name the JDKs' home
# directories; by default they are looked for among the installed ones. The last line is "N passed, N failed".
# shellcheck disable=SC2317  # `check` calls functions
set -euo pipefail
cd "$(dirname "$0")/../.."

form=${1:-short}
case $form in
    short) rules=tests/versions/short.txt ;;
    long) rules=tests/quick.txt ;;
    *) echo "Usage: $0 [short|long]" >&2 && exit 2 ;;
esac
oldest_clojure=1.11.4 newest_clojure=1.12.8

export QUORATE_PROFILE=${QUORATE_PROFILE:-checks} LC_ALL=C.UTF-8
tier=quick limit_s=${QUORATE_TEST_SECONDS:-900}
# shellcheck source=tests/check.sh
. tests/check.sh
# shellcheck source=dev/jdks.sh
. dev/jdks.sh
# shellcheck source=dev/short-jvms.sh
. dev/short-jvms.sh
# shellcheck source=dev/test/rust.sh
. dev/test/rust.sh
# shellcheck source=dev/test/jvm.sh
. dev/test/jvm.sh

# Prints the jars of a version of Clojure. Leiningen takes seconds to start, so its answer is kept.
clojure_jars() {
    local kept=target/tests/clojure-$1 answer
    if ! [ -s "$kept" ] || ! tr : '\n' <"$kept" | xargs -d '\n' ls >/dev/null 2>&1; then
        mkdir -p "$work/clojure"
        echo "(defproject versions \"0\" :dependencies [[org.clojure/clojure \"$1\"]] :profiles {:bare {}})" >"$work/clojure/project.clj"
        # The default profiles would add nREPL.
        answer=$(cd "$work/clojure" && lein with-profile bare classpath) || return
        tr : '\n' <<<"$answer" | grep -E '/(clojure|spec\.alpha|core\.specs\.alpha)-[^/]*\.jar$' | paste -sd: >"$kept"
    fi
    cat "$kept"
}

# use JDK CLOJURE: sets $servers and $classpath, which lacks the library's sources, and puts the JDK on the PATH.
use() {
    local jars
    export JAVA_HOME=$1
    jars=$(clojure_jars "$2")
    PATH=$1/bin:$PATH
    { read -r _; read -r servers; read -r classpath; } <"$classes"
    servers=$jars:$servers
    classpath=$(tr : '\n' <<<"$classpath" | grep -v '/clj/src$' | paste -sd:)
    # shellcheck disable=SC2086  # a list of options
    java $short_jvm -cp "$servers" clojure.main -e \
        "(assert (= [(clojure-version) (.feature (Runtime/version))] [\"$2\" $(feature_of "$1")]))"
}

# jvm_tests JDK CLOJURE
jvm_tests() {
    local prefix
    use "$1" "$2"
    run=$PWD/target/tests/versions/$(feature_of "$1")-$2
    rm -rf "$run"
    mkdir -p "$run"/{failures,logs,taken}
    touch "$run/results"
    sed 's/#.*//' "$rules" | xargs -n 1 | grep -E '^!?(quorate|clients)' >"$run/rules"
    # Without the class data archive, which fits only the JDK and the jars that it was made with.
    classes=$run/classes
    printf '\n%s\n%s\n' "$servers" "$classpath" >"$classes"
    # shellcheck source=dev/test/jobs.sh
    . dev/test/jobs.sh
    if [ "$form" = long ]; then start_jvms 3; else start_jvms 1; fi
    await
    trap - EXIT # there is nothing left to kill, which would count as a failure
    while read -r prefix; do
        grep -qF $'\t'"$prefix" "$run/results" || echo "No test has a name that begins like this." | record_failure "$prefix"
    done < <(grep -v '^!' "$run/rules")
    dev/test/summary.sh "$run"
}

# virtual_threads JDK CLOJURE: two carriers, and no spare ones to hide a thread that pins its carrier.
virtual_threads() {
    use "$1" "$2"
    javac -J-XX:TieredStopAtLevel=1 --release $oldest_java -Xlint:all,-path -Werror -cp "$servers" -d "$work/virtual" \
        tests/versions/VirtualThreads.java
    # shellcheck disable=SC2086  # a list of options
    timeout --foreground --kill-after 30 $((limit_s * 2)) java $short_jvm --enable-native-access=ALL-UNNAMED \
        -Djdk.virtualThreadScheduler.parallelism=2 -Djdk.virtualThreadScheduler.maxPoolSize=2 \
        -Dquorate.library="$QUORATE_LIBRARY" -cp "$servers:$work/virtual" VirtualThreads "$limit_s"
}

# links JDK
links() {
    use "$1" "$oldest_clojure"
    # shellcheck disable=SC2086  # a list of options
    java $short_jvm -cp "$servers:tests/versions" clojure.main -m links
}

# on JDK CLOJURE...
on() {
    local jdk=$1 clojure
    shift
    for clojure; do
        : >"$work/out"
        check "the tests pass on JDK $(feature_of "$jdk") with Clojure $clojure" jvm_tests "$jdk" "$clojure"
        # `check` shows only failures, which would hide skipped tests.
        sed -n '/^Skipped:/,/^$/s/^  /SKIP /p; $s/^[0-9]* passed, 0 failed/     &/p' "$work/out"
    done
}

oldest=$(find_jdk QUORATE_OLDEST_JDK $oldest_java)
newest=$(find_jdk QUORATE_NEWEST_JDK $newest_java)
mkdir -p target/tests
build_library
build_classes

if [ "$form" = long ]; then clojures=("$oldest_clojure" "$newest_clojure"); else clojures=("$newest_clojure"); fi
if [ -n "$newest" ]; then
    [ "$form" = short ] || on "$newest" "${clojures[@]}"
    for version in "${clojures[@]}"; do
        check "virtual threads block without a deadlock with Clojure $version" virtual_threads "$newest" "$version"
    done
else
    echo "SKIP JDK $newest_java is not installed; name it in QUORATE_NEWEST_JDK"
fi
if [ -n "$oldest" ]; then
    check "the classes use nothing that JDK $oldest_java lacks" links "$oldest"
    on "$oldest" "${clojures[@]}"
else
    echo "SKIP JDK $oldest_java is not installed; name it in QUORATE_OLDEST_JDK"
fi
summary

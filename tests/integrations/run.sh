#!/usr/bin/env bash
# Tests the published jars of the Spring Boot starter and the ShedLock provider, in Maven projects outside the checkout.
# QUORATE_MAVEN_REPOSITORY names the output of `lein published`, such as target/lein/maven; without it, the jars are built.
# The argument "suites" selects only the JUnit suites, and "applications" only the applications that run as processes.
# The last line is "N passed, N failed".
set -euo pipefail
cd "$(dirname "$0")/../.."
root=$PWD

parts=${1:-suites applications}
[[ $# = 0 || $1 = suites || $1 = applications ]] || { echo "Usage: $0 [suites|applications]" >&2; exit 2; }
dev/require.sh maven

# shellcheck source=tests/check.sh
. tests/check.sh

# shellcheck source=dev/short-jvms.sh
. dev/short-jvms.sh
export JAVA_TOOL_OPTIONS=$short_jvm

if [ -z "${QUORATE_MAVEN_REPOSITORY:-}" ]; then
    QUORATE_LIBRARY=$(realpath -- "${QUORATE_LIBRARY:-${CARGO_TARGET_DIR:-target}/${QUORATE_PROFILE:-checks}/libquorate.so}") \
        lein update-in : assoc :target-path "\"$work/lein\"" -- published >/dev/null
fi
published=$(realpath -- "${QUORATE_MAVEN_REPOSITORY:-$work/lein/maven}")
version=$(basename "$published"/quorate/quorate-spring-boot-starter/*/)
# The jars bring their own library, and a developer's variables would configure the applications.
unset "${!QUORATE_@}"

# Maven's local repository, with the new jars in place of installed ones. Other downloads stay for the next run.
mkdir -p "$work/m2" "${HOME:?}"/.m2/repository/{ch,com,io,jakarta,net,org,tools}
find "$HOME/.m2/repository" -mindepth 1 -maxdepth 1 ! -name quorate -exec ln -s -t "$work/m2" {} +
cp -r "$published/quorate" "$work/m2"

in_a_copy_of() {
    cd "$(mktemp -d -p "$work")"
    cp -r "$root/$1/pom.xml" .
    [ ! -d "$root/$1/src" ] || cp -r "$root/$1/src" .
}

maven() { timeout 1800 mvn -B -q -Dmaven.repo.local="$work/m2" -Dquorate.version="$version" "$@"; }

# all_tests_passed PROJECT [INHERITED]: counts them in the sources, so that one that JUnit does not discover fails this.
all_tests_passed() {
    local expected passed
    expected=$(($(grep -rhE '^ *@Test$' "$1/src/test" | wc -l) + ${2:-0}))
    passed=$(awk -F '[:,] *' '/^Tests run/ { n += $2 - $4 - $6 - $8 } END { print n }' "$1"/target/surefire-reports/*.txt)
    [ "$passed" = "$expected" ] || { echo "$1: $passed tests passed instead of $expected."; return 1; }
}

# The manual's classes as one file. Blocks that begin with "// From" are excerpts of the example.
java_of_the_manual() {
    local code
    code=$(awk '/^```/ { inside = ($0 == "```java"); next } /^\/\/ From / { inside = 0 } inside' \
        "$root"/docs/{spring-boot,shedlock,reference/spring-details}.md)
    echo 'package manual;'
    grep '^import ' <<<"$code"
    grep -v '^import ' <<<"$code"
}

# Writes the class path of each project to its target/classpath.
classpath_goal=(org.apache.maven.plugins:maven-dependency-plugin:3.11.0:build-classpath -Dmdep.outputFile=target/classpath)

junit_suites() {
    mkdir "$work/suites"
    cd "$work/suites"
    cp -r "$root"/tests/integrations/{pom.xml,starter,shedlock} "$root/examples/bank" .
    rm -rf ./*/target
    java_of_the_manual >starter/src/test/java/manual/Manual.java
    # Side by side, because they mostly wait.
    maven --threads 2 --fail-at-end -Dmanual="$root/docs" "${classpath_goal[@]}" test
    all_tests_passed starter
    # ShedLock's suite has 15 tests, of which one is overridden.
    all_tests_passed shedlock 14
    all_tests_passed bank
}

released_apis() {
    java -cp "$(cat "$work/suites/starter/target/classpath"):$root/tests/clj" \
        clojure.main -m quorate.released.integrations "$root/tests/released"
}

# with_servers PROJECT SCRIPT [ARGUMENT...]: builds a fat jar, and passes it to the script with the class path of a server.
with_servers() {
    if [ ! -s "$work/server" ]; then
        in_a_copy_of tests/integrations/server
        maven "${classpath_goal[@]}"
        cp target/classpath "$work/server"
    fi
    in_a_copy_of "$1"
    maven package -Dmaven.test.skip
    "$root/tests/integrations/$2" target/*.jar "$(cat "$work/server")" "${@:3}"
}

example_tests() {
    in_a_copy_of examples/spring-boot
    maven test
    all_tests_passed .
}

second_version() {
    in_a_copy_of examples/spring-boot
    git apply "$root/tests/integrations/version2.patch"
    maven package -Dmaven.test.skip
    with_servers examples/spring-boot deploy.sh "$PWD/target/shop.jar"
}

suites() {
    check "the suites of the starter, the ShedLock provider and examples/bank pass" junit_suites
    check "the released types and properties of the starter and the provider are unchanged" released_apis
}

applications() {
    check "with the starter alone, a locked, scheduled job runs once per tick through a failover" \
        with_servers tests/integrations/failover failover.sh
    check "the example waits for its cluster, takes jobs over HTTP and survives an outage" \
        with_servers examples/spring-boot example.sh
    check "the example's recipes keep its database and its jobs consistent" example_tests
    check "deploying a second version of the example under load loses no field, job or tick" second_version
}

for part in $parts; do "$part"; done
summary

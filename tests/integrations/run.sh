#!/usr/bin/env bash
# Tests the published jars of the Spring Boot starter and the ShedLock provider, in Maven projects outside the checkout.
# QUORATE_MAVEN_REPOSITORY names the output of `lein published`, such as target/lein/maven; without it, the jars are built.
# The tests run on the JDK in JAVA_HOME. The last line is "N passed, N failed".
set -euo pipefail
cd "$(dirname "$0")/../.."
root=$PWD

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
[ -z "${JAVA_HOME:-}" ] || PATH=$JAVA_HOME/bin:$PATH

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

# tests_pass COUNT MAVEN-ARGUMENT...
tests_pass() {
    local expected=$1 passed
    shift
    maven test "$@"
    passed=$(awk -F '[:,] *' '/^Tests run/ { n += $2 - $4 - $6 - $8 } END { print n }' target/surefire-reports/*.txt)
    [ "$passed" = "$expected" ] || { echo "$passed tests passed instead of $expected."; return 1; }
}

own_tests() { grep -rhE '^ *@Test$' src/test | wc -l; }

shedlock() {
    in_a_copy_of tests/integrations/shedlock
    # The suite has 15 tests, of which one is overridden.
    tests_pass $(($(own_tests) + 14))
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

# starter BOOT-VERSION JSON-STARTER SHEDLOCK-VERSION
starter() {
    in_a_copy_of tests/integrations/starter
    java_of_the_manual >src/test/java/manual/Manual.java
    [[ $1 != 3.* ]] || sed -i 's/LockRegistry<?>/LockRegistry/' src/test/java/manual/Manual.java
    tests_pass "$(own_tests)" -Dboot.version="$1" -Djson.starter="$2" -Dshedlock.version="$3" -Dmanual="$root/docs"
}

# write_classpath FILE MAVEN-ARGUMENT...: that of the project in the current folder.
write_classpath() { maven org.apache.maven.plugins:maven-dependency-plugin:3.11.0:build-classpath -Dmdep.outputFile="$1" "${@:2}"; }

# released_apis BOOT-VERSION JSON-STARTER
released_apis() {
    in_a_copy_of tests/integrations/starter
    write_classpath classpath -Dboot.version="$1" -Djson.starter="$2"
    java -cp "$(cat classpath):$root/tests/clj" clojure.main -m quorate.released.integrations "$root/tests/released"
}

# with_servers PROJECT SCRIPT [ARGUMENT...]: builds a fat jar, and passes it to the script with the class path of a server.
with_servers() {
    if [ ! -s "$work/server" ]; then
        in_a_copy_of tests/integrations/server
        write_classpath "$work/server"
    fi
    in_a_copy_of "$1"
    maven package -Dmaven.test.skip
    "$root/tests/integrations/$2" target/*.jar "$(cat "$work/server")" "${@:3}"
}

example_tests() {
    in_a_copy_of examples/spring-boot
    tests_pass "$(own_tests)"
}

second_version() {
    in_a_copy_of examples/spring-boot
    git apply "$root/tests/integrations/version2.patch"
    maven package -Dmaven.test.skip
    with_servers examples/spring-boot deploy.sh "$PWD/target/shop.jar"
}

check "the provider passes ShedLock's suite, and survives lost answers and outages" shedlock
check "the starter works with Spring Boot 3" starter 3.5.16 spring-boot-starter-json 6.6.1
check "the starter works with Spring Boot 4" starter 4.2.1 spring-boot-starter-jackson 7.12.0
check "the released types and properties of the starter and the provider are unchanged" \
    released_apis 3.5.16 spring-boot-starter-json
check "with the starter alone, a locked, scheduled job runs once per tick through a failover" \
    with_servers tests/integrations/failover failover.sh
check "the example waits for its cluster, takes jobs over HTTP and survives an outage" \
    with_servers examples/spring-boot example.sh
check "the example's recipes keep its database and its jobs consistent" example_tests
check "deploying a second version of the example under load loses no field, job or tick" second_version
summary

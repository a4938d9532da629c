#!/usr/bin/env bash
# Tests the compiled classes: those in the jar with a plain `java` and in the Maven examples, and those that `lein ring server` starts from.
#   tests/compiled/run.sh        the checks of `make ci`
#   tests/compiled/run.sh full   only the others, which `make ci-full` adds
# The last line is "N passed, N failed".
set -euo pipefail
cd "$(dirname "$0")/../.."
[[ ${1:-full} = full ]] || { echo "Usage: $0 [full]" >&2; exit 2; }

# shellcheck source=tests/check.sh
. tests/check.sh

# shellcheck source=dev/short-jvms.sh
. dev/short-jvms.sh
export JAVA_TOOL_OPTIONS=$short_jvm
QUORATE_LIBRARY=$(realpath -- "${QUORATE_LIBRARY:-${CARGO_TARGET_DIR:-target}/${QUORATE_PROFILE:-checks}/libquorate.so}")
export QUORATE_LIBRARY
# Not in target/lein, which has the jars of `make jar` and the classes of tests that run meanwhile.
lein "do" update-in : assoc :target-path "\"$work\"" -- published, with-profile +repl,+test classpath >"$work/lein"
repl=$(tail -n 1 "$work/lein")
library=$(echo "$work"/quorate-[0-9]*[0-9].jar)
server=$(echo "$work"/quorate-server-[0-9]*[0-9].jar)
junit=$(echo "$work"/quorate-junit-[0-9]*[0-9].jar)

jars() { # those on the class path whose names match a pattern
    tr : '\n' <<<"$repl" | grep -E "$1.*\.jar$" | tr '\n' :
}

in_empty_folder() { cd "$(mktemp -d -p "$work")"; }

no_namespace_is_missing() {
    (jar tf "$library" && jar tf "$server") >"$work/files"
    comm -23 <(find clj/src clj/server -name '*.clj' | sed 's|^clj/[a-z]*/||; s/\.clj$//' | sort) \
             <(sed -n 's/__init\.class$//p' "$work/files" | sort) | tee "$work/missing"
    [ ! -s "$work/missing" ]
    ! grep -E '\.clj$|_test|Test\.class$|^(examples|bench|user|fluree|clojure)' "$work/files"
}

no_class_is_missing() {
    in_empty_folder
    jar xf "$library" quorate
    jar xf "$server" quorate
    jar xf "$junit" quorate
    jdeps --multi-release 25 --missing-deps -cp "$(jars /)" . | tee "$work/missing"
    [ ! -s "$work/missing" ]
}

# Maven would put JUnit on the module path, where the tests of a module that requires quorate cannot read it.
junit_is_apart() {
    jar tf "$junit" | grep -x quorate/java/junit/ClusterExtension.class
    (jar tf "$library" && jar --describe-module --file "$library") >"$work/contents"
    grep -x 'exports quorate.java' "$work/contents"
    ! grep junit "$work/contents"
}

cat >"$work/store.clj" <<END
(require '[quorate.kv :as kv])
(assert (not (instance? clojure.lang.DynamicClassLoader (.getClassLoader (class kv/open)))) "quorate.kv was loaded from its source.")
(assert (ns-resolve 'quorate.kv 'reduce) "A REPL in the namespace quorate.kv would lack clojure.core.")
(with-open [store (kv/open {:this-server "a", :servers ["a"], :log-directory "$work/data"})]
  (kv/put!! store "key" :value)
  (assert (= :value (:value (kv/get!! store "key")))))
(shutdown-agents)
END

# The server's namespaces are in the other jar.
only_the_library() {
    cat >"$work/all.clj" <<END
(doseq [path (line-seq (java.io.BufferedReader. *in*))
        :let [namespace (symbol (-> path (.replace "/" ".") (.replace "_" "-")))]]
  (require namespace))
(shutdown-agents)
END
    jar tf "$library" | sed -n 's/^\(quorate.*\)__init\.class$/\1/p' | grep -vxE 'quorate/(ring|cli|load)' >"$work/namespaces"
    java -cp "$library:$dependencies" clojure.main "$work/all.clj" <"$work/namespaces"
}

# java_program MORE-CLASS-PATH: runs Hello, and leaves its output in $work/said.
java_program() {
    in_empty_folder
    java -cp "$work/programs:$library:$dependencies$1" Hello 2>&1 | tee "$work/said"
    grep -q '^stored Ada$' "$work/said"
}

java_logs_by_jul() {
    java_program ""
    grep '^INFO: .* cluster' "$work/said"
}

class_loaders() {
    in_empty_folder
    mkdir tmp
    java -Djava.io.tmpdir="$PWD/tmp" -XX:SoftRefLRUPolicyMSPerMB=0 \
        -cp "$work/programs" ClassLoaders "$1" "$library:$server:$dependencies${2:-}$work/programs" 2>&1 | tee said
    rmdir tmp
    ! grep -E 'NoClassDefFoundError|ClassNotFoundException' said
}

on_the_module_path() {
    in_empty_folder
    local file
    for file in FirstUse.java Serves.java; do
        { echo 'package app;'; cat "$OLDPWD/tests/packages/$file"; } >$file
    done
    echo 'module app { requires quorate; }' >module-info.java
    javac --module-path "$library:${dependencies%:}" -d app ./*.java
    java --module-path "$library:${dependencies}app" --module app/app.FirstUse | grep -x 'stored Ada'
    java --module-path "$library:$server:$(jars '/(jetty|slf4j|commons-io|jackson)')${dependencies}app" \
        --add-modules ALL-MODULE-PATH,java.net.http --module app/app.Serves | grep -x 'HTTP 200'
    if java --module-path "$library:${dependencies}app" --module app/app.Serves 2>said; then return 1; fi
    grep 'Add the dependency quorate-server' said
}

fluree_program() {
    in_empty_folder
    java -cp "$(echo "$work"/quorate-fluree-*[0-9].jar):$library:$(jars /org/)$OLDPWD/tests/packages" \
        clojure.main -m from-fluree | grep -x 'stored Ada'
}

java_logs_by_slf4j() {
    java_program "$(lein update-in :dependencies conj '[org.slf4j/slf4j-simple "2.0.20"]' -- classpath | tr : '\n' | grep -E '/slf4j-(api|simple)' | tr '\n' :)"
    grep -E '^\[.*\] INFO quorate.engine.* - .* cluster' "$work/said"
}

lein_ring_serves() {
    # shellcheck source=dev/servers.sh
    source dev/servers.sh
    trap stop_servers EXIT
    local ports=("$(free_port 2500)")
    start_server "${ports[0]}" "$work/ring" "JVM_OPTS=-Xlog:class+load:file=$work/loaded"
    wait_ready "${ports[0]}"
    grep 'quorate.ring.main__init source: shared objects file' "$work/loaded"
    grep -E '^[0-9: .-]+ INFO quorate.engine.* cluster' "$logs/${ports[0]}"
}

# Leiningen adds nothing to the server's sentence.
lein_ring_refuses() {
    local status=0
    lein ring sever 2>"$work/said" || status=$?
    grep -v '^Picked up' "$work/said" | tee "$work/sentence"
    [ $status -eq 1 ] && [ "$(wc -l <"$work/sentence")" -eq 1 ] && grep -q '^The server takes no argument' "$work/sentence"
}

# Only the folder goes that was made by this task, long ago, and whose mark no process has locked.
unused_classes_are_deleted() {
    local all=$work/compiled
    mkdir -p "$all"/{old,running,recent,foreign}
    touch "$all"/{old,running,recent}.lock "$all/recent.used"
    touch -d '2 hours ago' "$all"/{old,running}.used
    java -cp "$dependencies" clojure.main - <<END
(require 'clojure.java.shell)
(with-open [mark (java.io.RandomAccessFile. "$all/running.used" "r")]
  (.lock (.getChannel mark) 0 Long/MAX_VALUE true)
  (prn (clojure.java.shell/sh "lein" "update-in" ":" "assoc" ":compile-path" (pr-str "$all/new") "--" "compiled-classes")))
(shutdown-agents)
END
    [ "$(cd "$all" && echo ./*/ old*)" = "./foreign/ ./new/ ./recent/ ./running/ old*" ]
}

# dev/test.sh runs this test from compiled classes too.
reloads_sources() {
    java -cp "dev/deps:$dependencies" clojure.main -e "((requiring-resolve 'prepare/compile-java!) \"$work/prepared\")"
    java "-Dquorate.library=$QUORATE_LIBRARY" -cp "$work/prepared:$repl" clojure.main -e \
        "(require 'quorate.reload-test) (System/exit (if (clojure.test/successful? (clojure.test/run-tests 'quorate.reload-test)) 0 1))"
}

# From here, so that the jars are built only once.
integrations() { QUORATE_MAVEN_REPOSITORY=$work/maven ONLY_CHECKS='' tests/integrations/run.sh "$1"; }

in_ci() {
    check "the jars have the classes of all namespaces, but no sources or tests" no_namespace_is_missing
    # A protocol's interface, for example, is in no jar if its library is not compiled.
    check "the jars refer only to classes that are in jars" no_class_is_missing
    check "the library needs Clojure and tools.logging only" only_the_library
    check "the library's module does not need JUnit" junit_is_apart
    check "a program with the jar opens a store, with the native library inside and from compiled classes" \
        java -cp "$library:$dependencies" clojure.main "$work/store.clj"
    check "a fluree/raft program runs with quorate-fluree" fluree_program
    check "the Spring Boot starter, the ShedLock provider and examples/bank pass their suites" integrations suites
}

the_others() {
    javac -cp "$library:$dependencies" -d "$work/programs" tests/packages/{Hello,FirstUse}.java tests/compiled/*.java
    check "a Java program logs to java.util.logging" java_logs_by_jul
    check "with SLF4J it logs there" java_logs_by_slf4j
    check "first use works concurrently and under any context class loader" \
        class_loaders foreign "$(jars '/(jetty|slf4j|commons-io|jackson|tools.cli)')"
    check "redeploying leaks no class loader, native library or file" class_loaders redeploy
    check "a module that requires quorate runs" on_the_module_path
    check "the tests with Ring's own adapter pass" lein with-profile stock-ring test
    check "Spring Boot applications survive a failover, an outage and a rolling deploy" integrations applications
    check "lein ring server serves, from the archive of classes" lein_ring_serves
    check "it refuses in one sentence" lein_ring_refuses
    check "classes of former sources are deleted, unless they may be in use" unused_classes_are_deleted
    check "with only the Java classes that deps.edn prepares, a REPL loads changed sources" reloads_sources
}

dependencies=$(jars '/(clojure|spec.alpha|core.specs.alpha|tools.logging)/')
if [ $# = 0 ]; then in_ci; else the_others; fi
summary

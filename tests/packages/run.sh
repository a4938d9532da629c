#!/usr/bin/env bash
# Gets Quorate in each way that docs/installation.md names, from an empty folder, and runs a program with it that writes and reads a value.
# The jars are those of `make jar` or `make dist`. The last line is "N passed, N failed".
set -euo pipefail
cd "$(dirname "$0")/../.."
root=$PWD
# shellcheck source=tests/check.sh
. tests/check.sh

version=$(dev/version.sh)
published=$root/target/lein/maven
jar=$root/target/lein/quorate-$version.jar
[ -f "$jar" ] || { echo "There is no $jar: run make jar." >&2; exit 2; }
# What Maven and others fetch from Maven Central stays for the next run; Quorate does not.
m2=$root/target/packages/m2
rm -rf "$m2/quorate"
mkdir -p "$m2"
# For the builds from sources.
export QUORATE_LIBRARY=$work/library/libquorate.so
mkdir -p "$work/library"
(cd "$work/library" && jar --extract --file "$jar" native && cp "native/linux-$(uname -m | sed 's/arm64/aarch64/')/libquorate.so" .)
[ "target/quorate-$version.tar.gz" -nt "$jar" ] || dev/dist.sh >"$work/dist" 2>&1 || { cat "$work/dist" >&2; exit 2; }
export JDK_JAVA_OPTIONS=--enable-native-access=ALL-UNNAMED

# here NAME: an empty folder, with the programs.
here() {
    mkdir -p "$work/$1"
    cd "$work/$1"
    cp "$root"/tests/packages/{hello.clj,Hello.java} .
}

# stored COMMAND...: whether the program says what it stored.
stored() {
    "$@" | tee said
    grep -qx 'stored Ada' said
}

# tool GROUP ARTIFACT VERSION: prints the class path of a program from Maven Central.
tool() {
    mkdir -p "$work/$2"
    cat >"$work/$2/pom.xml" <<END
<project><modelVersion>4.0.0</modelVersion><groupId>test</groupId><artifactId>test</artifactId><version>1</version><dependencies>
  <dependency><groupId>$1</groupId><artifactId>$2</artifactId><version>$3</version></dependency>
</dependencies></project>
END
    mvn --quiet --batch-mode --file "$work/$2/pom.xml" -Dmaven.repo.local="$m2" dependency:build-classpath -Dmdep.outputFile="$work/$2/path" >&2
    cat "$work/$2/path"
}

## The Clojure CLI, which is a shell script around tools.deps.

# Does what the Clojure CLI does before it starts a JVM, after `clojure -X:deps prep`: writes the class path to the file `path`. Only Maven Central
# and our own repository are asked.
resolve_deps() {
    GITLIBS=$work/gitlibs java -cp "$tools_deps" clojure.main -e "
        (require '[clojure.tools.deps :as deps])
        (let [basis (deps/create-basis {:user nil, :extra {:mvn/repos      {\"here\" {:url \"file://$published\"}, \"clojars\" nil}
                                                           :mvn/local-repo \"$m2\"}})]
          (deps/prep-libs! (:libs basis) {:action :prep, :log :info} basis)
          (spit \"path\" (deps/join-classpath (:classpath-roots basis))))
        (shutdown-agents)"
}

# Runs hello.clj in this folder with the dependency given.
with_deps_edn() {
    echo "{:paths [\".\"], :deps {quorate/quorate $1}}" >deps.edn
    resolve_deps
    stored env -u QUORATE_LIBRARY java -cp "$(cat path)" clojure.main -m hello
}

# block LANGUAGE PAGE: the code in that language in that page.
block() { awk -v "fence=\`\`\`$1" '/^```$/ { inside = 0 } inside; $0 == fence { inside = 1 }' "$root/$2"; }

readme_clojure() {
    mkdir "$work/readme-clojure" && cd "$work/readme-clojure"
    cp "$jar" .
    echo "{:deps {quorate/quorate {:local/root \"quorate-$version.jar\"}}}" >deps.edn
    resolve_deps
    block clojure README.md | sed "s#/tmp/quorate#$PWD/data#" | java -cp "$(cat path)" clojure.main -r | tee said
    grep -q :ok said
    grep -q 100 said
    grep -q '{:name "Ada"}' said
}

hello_java() {
    mkdir "$work/hello-java" && cd "$work/hello-java"
    ln -s "$root/target/lein/quorate-server.jar" .
    block java docs/installation.md | sed "s#/tmp/quorate#$PWD/data#" >Hello.java
    java -cp quorate-server.jar Hello.java | tee said
    grep -qx Ada said
}

deps_jar() { here deps-jar && cp "$jar" . && with_deps_edn "{:local/root \"quorate-$version.jar\"}"; }

deps_maven() { here deps-maven && with_deps_edn "{:mvn/version \"$version\"}"; }

clone() { [ -d "$work/clone" ] || git clone --quiet "$root" "$work/clone"; }

deps_folder() { clone && here deps-folder && with_deps_edn '{:local/root "../clone"}'; }

deps_git() {
    clone
    here deps-git
    with_deps_edn "{:git/url \"file://$work/clone\", :git/sha \"$(git -C "$work/clone" rev-parse HEAD)\"}"
}

fluree() {
    here fluree
    cp "$root/tests/packages/from_fluree.clj" .
    echo "{:paths [\".\"], :deps {quorate/quorate-fluree {:mvn/version \"$version\"}}}" >deps.edn
    resolve_deps
    stored java -cp "$(cat path)" clojure.main -m from-fluree
}

## Leiningen

leiningen() {
    here leiningen
    mkdir src && mv hello.clj src
    cat >project.clj <<END
(defproject hello "1"
  :local-repo "$m2"
  ;; Leiningen's own REPL comes from Debian, as Leiningen does.
  :repositories ^:replace [["central" "https://repo1.maven.org/maven2/"] ["here" "file://$published"]
                           ["debian" {:url "file:///usr/share/maven-repo" :checksum :ignore}]]
  :dependencies [[org.clojure/clojure "1.12.8"] [quorate "$version"]]
  :main hello
  :profiles {:uberjar {:aot [hello]}})
END
    stored lein run
}

# With the native library in it, and in a folder of its own.
leiningen_uberjar() {
    cd "$work/leiningen"
    lein uberjar
    mkdir uberjar && cd uberjar
    stored java -jar ../target/hello-1-standalone.jar
}

# The HTTP server, as a dependency.
server() {
    local port=$((20000 + RANDOM % 10000)) pid path
    mkdir "$work/server" && cd "$work/server"
    cat >project.clj <<END
(defproject hello "1"
  :local-repo "$m2"
  :repositories ^:replace [["central" "https://repo1.maven.org/maven2/"] ["here" "file://$published"]
                           ["debian" {:url "file:///usr/share/maven-repo" :checksum :ignore}]]
  :dependencies [[quorate/quorate-server "$version"]])
END
    path=$(lein classpath)
    [[ $path != *slf4j-jdk14* ]]
    PORT=$port java -cp "$path" clojure.main -m quorate.ring.main server >log 2>&1 &
    pid=$!
    # shellcheck disable=SC2064  # pid is local
    trap "kill $pid 2>/dev/null || true" EXIT
    curl --silent --show-error --fail --retry 180 --retry-delay 1 --retry-all-errors "http://localhost:$port/_health" || cat log
    curl --silent --fail -X PUT -d Ada "http://localhost:$port/name"
    curl --silent --fail "http://localhost:$port/name" | tee said
    kill "$pid"
    wait "$pid" || true
    grep ' INFO quorate.engine' log
    grep -qx Ada said
}

## Maven and Gradle

# maven_project NAME PLUGINS [DEPENDENCIES]: an application whose main class is app.FirstUse.
maven_project() {
    here "$1"
    mkdir -p src/main/java/app
    { echo 'package app;'; cat "$root/tests/packages/FirstUse.java"; } >src/main/java/app/FirstUse.java
    cat >pom.xml <<END
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>hello</groupId><artifactId>hello</artifactId><version>1</version>
  <properties><maven.compiler.release>25</maven.compiler.release></properties>
  <repositories><repository><id>here</id><url>file://$published</url></repository></repositories>
  <dependencies><dependency><groupId>quorate</groupId><artifactId>quorate</artifactId><version>$version</version></dependency>${3:-}</dependencies>
  <build><plugins><plugin><artifactId>maven-compiler-plugin</artifactId><version>3.16.0</version></plugin>$2</plugins></build>
</project>
END
}

test_dependency() {
    echo "<dependency><groupId>$1</groupId><artifactId>$2</artifactId><version>$3</version>"
    echo "<scope>test</scope></dependency>"
}

maven_build() { mvn --quiet --batch-mode -Dmaven.repo.local="$m2" "$@"; }

maven() {
    maven_project maven ""
    maven_build compile dependency:build-classpath -Dmdep.outputFile=path
    stored java -cp "target/classes:$(cat path)" app.FirstUse
}

jpms() {
    maven_project jpms ""
    echo 'module app { requires quorate; }' >src/main/java/module-info.java
    maven_build compile dependency:build-classpath -Dmdep.outputFile=path
    stored java --module-path "target/classes:$(cat path)" --module app/app.FirstUse
}

jpms_tests() {
    maven_project jpms-tests "<plugin><artifactId>maven-surefire-plugin</artifactId><version>3.7.0</version></plugin>" \
        "$(test_dependency quorate quorate-junit "$version")$(test_dependency org.junit.jupiter junit-jupiter 6.1.3)"
    echo 'module app { requires quorate; }' >src/main/java/module-info.java
    mkdir -p src/test/java/app
    { echo 'package app;'; cat "$root/tests/packages/InAModuleTest.java"; } >src/test/java/app/InAModuleTest.java
    maven_build test
    grep 'Tests run: 1, Failures: 0, Errors: 0, Skipped: 0' target/surefire-reports/app.InAModuleTest.txt
}

# fat_jar NAME CONFIGURATION CLASSES: runs a Spring Boot jar, which must not compile classes that match the pattern.
fat_jar() {
    maven_project "$1" "<plugin><groupId>org.springframework.boot</groupId><artifactId>spring-boot-maven-plugin</artifactId>
                        <version>4.2.1</version><configuration>$2</configuration></plugin>"
    maven_build package spring-boot:repackage
    stored java -Xlog:class+load:file=loaded -Djava.io.tmpdir="$PWD" -jar target/hello-1.jar
    grep ' quorate.queues__init source: jar:nested:' loaded
    # The `ns` form of a library that is loaded from source becomes a class REQUIRING-NAMESPACE$evalN.
    ! grep -E " ($3).* source: __JVM_DefineClass__" loaded | grep -vE '[$]eval[0-9]+ '
}

gradle_build() {
    here gradle
    mkdir -p src/main/java && mv Hello.java src/main/java
    cat >build.gradle <<END
apply plugin: 'application'
mainClassName = 'Hello'
repositories { maven { url 'file://$published' }; mavenCentral() }
dependencies { compile 'quorate:quorate:$version' }
END
    echo "rootProject.name = 'hello'" >settings.gradle
    stored gradle --no-daemon --quiet --gradle-user-home "$root/target/packages/gradle" run
}

## Where the library must be copied out of the jar

classpath() { echo "$jar:$(find "$m2/org/clojure" -name 'clojure-1.12.8.jar' -o -name 'tools.logging-1.3.2.jar' -o -name '*spec*-0.5.238.jar' \
    -o -name 'core.specs.alpha-0.4.74.jar' | tr '\n' ':')"; }

jlink_image() {
    here jlink
    jlink --add-modules java.base,java.management,java.sql,jdk.unsupported --strip-debug --no-header-files --output image
    stored image/bin/java -cp "$(classpath):." clojure.main -m hello
}

# hidden MOUNTS COMMAND...: runs the command where the shell code MOUNTS has changed what is mounted, seen by nobody else.
hidden() {
    local mounts=$1
    shift
    unshare --map-root-user --mount bash -ec "$mounts"'; exec "$@"' - "$@"
}

hello() { java "$@" -cp "$(classpath):." clojure.main -m hello; }

# refused WORDS COMMAND...: the command fails, with one line of Quorate's that has these words.
refused() {
    local words=$1
    shift
    ! "$@" >said 2>&1 && grep -E "QuorateException|native library" said | grep -q -- "$words"
}

no_exec() {
    here no-exec
    mkdir tmp
    export -f hello classpath
    export jar m2
    local mounts="mount -t tmpfs -o noexec tmpfs tmp"
    refused "mounted noexec.*-Djava.io.tmpdir=PATH.*-Dquorate.library=PATH" hidden "$mounts" bash -c 'hello -Djava.io.tmpdir=tmp'
    stored hidden "$mounts" bash -c "hello -Djava.io.tmpdir=tmp -Dquorate.library=$QUORATE_LIBRARY"
}

# Only the folder with the data can be written.
read_only() {
    here read-only
    mkdir data
    export -f hello classpath
    export jar m2
    local mounts="mount --bind data data && mount -o remount,bind,ro /"
    refused "-Djava.io.tmpdir=PATH.*-Dquorate.library=PATH" hidden "$mounts" bash -c hello
    stored hidden "$mounts" bash -c 'hello -Djava.io.tmpdir=data'
}

## Sources, and the hosted smoke test

with_sources() {
    here sources
    java -cp "${jar%.jar}-sources.jar:$(classpath)" clojure.main - <<END
(require 'clojure.repl 'quorate.kv)
(assert (not (instance? clojure.lang.DynamicClassLoader (.getClassLoader (class quorate.kv/open)))) "It was compiled again.")
(assert (.startsWith (clojure.repl/source-fn 'quorate.kv/open) "(defn open"))
(shutdown-agents)
END
}

smoke_test() { here smoke && java -cp "$root/target/lein/quorate-server.jar" "$root/tests/packages/SmokeTest.java"; }

## Other languages and JDKs

kotlin() {
    here kotlin
    local compiler
    compiler=$(tool org.jetbrains.kotlin kotlin-compiler-embeddable 2.2.21)
    java -cp "$compiler" org.jetbrains.kotlin.cli.jvm.K2JVMCompiler -no-stdlib -no-reflect -jvm-target 17 -cp "$(classpath)$compiler" -d . \
        "$root/tests/packages/Hello.kt"
    stored java -cp "$(classpath)$compiler:." HelloKt
}

scala() {
    here scala
    local compiler
    compiler=$(tool org.scala-lang scala3-compiler_3 3.3.7)
    mkdir classes
    java -cp "$compiler" dotty.tools.dotc.Main -cp "$(classpath)$compiler" -d classes "$root/tests/packages/Hello.scala"
    stored java -cp "$(classpath)$compiler:classes" hello
}


tools_deps=$(tool org.clojure tools.deps 0.31.1646)
check "the first lines of README.md, in Clojure" readme_clojure
check "the Java program of installation.md" hello_java
check "deps.edn names the jar" deps_jar
check "deps.edn names a Maven repository" deps_maven
check "deps.edn names a checkout" deps_folder
check "deps.edn names a git repository" deps_git
check "Leiningen" leiningen
check "an application's uberjar" leiningen_uberjar
check "the HTTP server as a dependency" server
check "Maven" maven
check "a JPMS module" jpms
check "its JUnit tests, with the default settings of Surefire" jpms_tests
check "a Spring Boot fat jar" fat_jar boot "" 'quorate\.'
check "a Spring Boot fat jar that unpacks Clojure" fat_jar boot-unpacked \
    "$(sed -n '/^<requiresUnpack>/,/^<.requiresUnpack>/p' docs/*.md)" 'quorate\.|clojure\.core[$]'
check "a fluree/raft program with one changed dependency" fluree
check "Gradle" gradle_build
check "a JVM made by jlink" jlink_image
check "a temporary folder that is mounted noexec" no_exec
check "a container that is read-only but for the data" read_only
check "with the sources jar, a REPL shows sources and compiles nothing" with_sources
check "the smoke test of the hosted workflow" smoke_test
check "Kotlin" kotlin
check "Scala" scala
# shellcheck source=tests/packages/publishing.sh
. tests/packages/publishing.sh
summary

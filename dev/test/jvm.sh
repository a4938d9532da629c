# shellcheck shell=bash disable=SC2154  # dev/test.sh sets $run, $tier, $limit_s and $short_jvm
# Builds the classes, and runs quorate.test-runner. Leiningen takes seconds to start, so its answers are kept.

# Three lines: the archive of the server's classes, the server's class path, and that of the tests.
classes=target/tests/classes

classes_are_current() {
    [ -s $classes ] && [ -z "$(find clj examples project.clj dev/lein -newer $classes -print -quit)" ] &&
        [ -e "$(head -n 1 $classes | xargs -d '\n' dirname)/done" ]
}

# compile_core_async CLASS-PATH: prints a folder with its classes. It ships as source, which each JVM that starts a node
# would compile for seconds. Tests that need a class path without it know the folder by its name.
compile_core_async() {
    local jars folder
    jars=$(tr : '\n' <<<"$1" | grep '\.jar$' | paste -sd:)
    folder=$PWD/target/tests/core.async-$(cksum <<<"$jars" | cut -d ' ' -f 1)
    if [ ! -e "$folder/done" ]; then
        rm -rf "$folder" && mkdir -p "$folder"
        # shellcheck disable=SC2086  # a list of options
        java $short_jvm -Dclojure.spec.skip-macros=true -Dclojure.compile.path="$folder" -cp "$jars:$folder" \
            clojure.lang.Compile clojure.core.async >&2 || return
        touch "$folder/done"
    fi
    echo "$folder"
}

build_classes() {
    local answer async
    classes_are_current && return
    mkdir -p target/tests
    touch $classes.new # its time tells which sources were compiled
    answer=$(lein "do" server-classes, with-profile +compiled,+test classpath) || return
    async=$(compile_core_async "$(tail -n 1 <<<"$answer")") || return
    tail -n 3 <<<"$answer:$async" >$classes
    touch -r $classes.new $classes
}

use_sources() {
    local answer
    answer=$(lein "do" javac, with-profile +test classpath) || return
    classes=$run/classes
    printf '\n\n%s\n' "$(tail -n 1 <<<"$answer")" >"$classes"
}

# jvm NUMBER [show]
jvm() {
    local log=$run/logs/jvm-$1 copy=/dev/null check_jni='' archive servers classpath
    [ -z "${2:-}" ] || copy=/dev/stdout
    # It slows every native call, and one JVM's share of the tests makes them all.
    [ -z "${2:-}" ] && [ "$1" != 2 ] || check_jni=-Xcheck:jni
    { read -r archive; read -r servers; read -r classpath; } <"$classes"
    # shellcheck disable=SC2086  # a list of options
    java $short_jvm $check_jni -Dclojure.spec.skip-macros=true \
        -Djava.util.logging.config.file="$PWD/clj/resources/quorate/logging.properties" \
        -Dclojure.tools.logging.factory=clojure.tools.logging.impl/jul-factory \
        -Dquorate.library="$QUORATE_LIBRARY" -Dquorate.server.options="$short_jvm" -Dquorate.server.classpath="$servers" \
        --enable-native-access=ALL-UNNAMED \
        ${archive:+"-Dquorate.server.archive=$archive" "-XX:SharedArchiveFile=$archive" '-Xlog:cds*=off'} \
        -cp "${servers:+$servers:}$classpath:$PWD/tests/cluster" \
        clojure.main -m quorate.test-runner "$run" "$tier" "$limit_s" "$1" 2>&1 </dev/null | tee "$log" >>$copy ||
        tail -n 40 "$log" | record_failure "jvm-$1/ended-early"
    # -Xcheck:jni prints only violations.
    if grep -A 10 -E '^(WARNING|FATAL ERROR) in native method|^WARNING: JNI' "$log" >"$log.jni"; then
        record_failure "jvm-$1/jni-rules" <"$log.jni"
    fi
    rm "$log.jni"
}

# start_jvms COUNT: more than there are processors, because most tests wait for elections, timeouts or the disk.
start_jvms() {
    local number
    for number in $(seq "$1"); do start jvm "$number"; done
}

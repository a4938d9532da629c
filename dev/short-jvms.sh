# shellcheck shell=bash
# Options for the JVMs of tests and checks, which mostly load classes and end after some seconds: half of the processor time. Without
# MetaspaceSize, loading classes causes full collections.
short_jvm="-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:MetaspaceSize=256m"
short_jvm+=" -XX:MaxNewSize=24m"
# A fifth less for each start of Leiningen, which would load clojure.spec to check its own sources.
export LEIN_JVM_OPTS=${LEIN_JVM_OPTS:-$short_jvm -Dclojure.spec.skip-macros=true}

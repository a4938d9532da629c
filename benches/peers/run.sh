#!/bin/bash
# Compares Quorate with its peers. Builds every system for which the tools are there, names the others, and measures.
# See docs/benchmarks.md.
#   benches/peers/run.sh [--quick] [--only a,b] [--rounds R] [--seconds S] ...
set -euo pipefail
cd "$(dirname "$0")/../.."
export QUORATE_PROFILE=release
here=benches/peers out=target/peers
lacks() { echo "peers: $*" >&2; export PEERS_MISSING=1; }   # makes the exit status 3
newer() { [ ! -e "$1" ] || [ -n "$(find "${@:2}" -newer "$1" -type f -print -quit)" ]; }   # TARGET SOURCE...

for tool in java javac; do
    command -v "$tool" >/dev/null || { echo "peers: $tool is missing. Install a JDK, 17 or newer." >&2; exit 1; }
done
mkdir -p "$out/driver"
if newer "$out/driver/Drive.class" "$here/driver"; then
    javac --release 17 -Xlint:all -Werror -d "$out/driver" "$here"/driver/*.java
fi

# Quorate's own: the engine, with the compiler profile if `make profile` or `make dist` has recorded one.
if [ -z "${PEERS_ENGINE+given}" ] && [ -f target/quorate.profdata ]; then
    # shellcheck source=dev/profiled.sh
    . dev/profiled.sh
    cargo build --locked --release -p quorate-bench --target "$host" "${alike[@]}" "${by_profile[@]}"
    PEERS_ENGINE=target/$host/release/quorate-bench
fi
export PEERS_ENGINE=${PEERS_ENGINE-target/release/quorate-bench}
if [ -n "$PEERS_ENGINE" ] && [ ! -x "$PEERS_ENGINE" ]; then
    if ! command -v cargo >/dev/null || ! cargo build --locked --release -p quorate-bench; then
        lacks "quorate's engine could not be built, so its rows are left out."
        PEERS_ENGINE=
    fi
fi

# Quorate through Clojure, from compiled classes.
export PEERS_CLOJURE='' PEERS_LIBRARY=${QUORATE_LIBRARY:-$PWD/target/release/libquorate.so}
if [ -n "$PEERS_ENGINE" ]; then
    if command -v lein >/dev/null && classes=$(lein "do" native-library, server-classes | tail -n 1); then
        PEERS_CLOJURE=$classes:benches/clojure
    else
        lacks "lein is missing or its build failed, so quorate's Clojure rows are left out."
    fi
fi

# Peers on the JVM, from Maven Central.
export PEERS_JAVA="$out/java/peers.jar:$out/java/lib/*"
if newer "$out/java/peers.jar" "$here/java/pom.xml" "$here/java/src"; then
    if ! command -v mvn >/dev/null || ! (rm -rf "$out/java/lib"; cd "$here/java" && mvn -q -B package); then
        lacks "Maven is missing or its build failed, so Aeron Cluster, SOFAJRaft, Ratis, MicroRaft and fluree/raft are left out."
        PEERS_JAVA=
    fi
fi

# Peers in Go: hashicorp/raft and etcd.
export PEERS_GO="$out/peers-go"
if newer "$PEERS_GO" "$here/go"; then
    if ! command -v go >/dev/null || ! (cd "$here/go" && go build -o "../../../$PEERS_GO" .); then
        lacks "Go (1.25 or newer) is missing or its build failed, so hashicorp/raft and etcd are left out."
        PEERS_GO=
    fi
fi

# fluree/raft, if FLUREE_RAFT_JAR names its jar.
export PEERS_FLUREE=
if [ -n "${FLUREE_RAFT_JAR-}" ] && [ -n "$PEERS_JAVA" ]; then
    PEERS_FLUREE="$FLUREE_RAFT_JAR:$PEERS_JAVA:$here/clojure"
elif [ -z "${FLUREE_RAFT_JAR-}" ]; then
    echo "peers: fluree/raft is left out. Set FLUREE_RAFT_JAR to its jar to include it." >&2
fi

exec java -cp "$out/driver" Drive "$@"

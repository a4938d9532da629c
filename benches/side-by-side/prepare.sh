# shellcheck shell=bash disable=SC2154  # dev/bench.sh reads this file
# Installs the systems that are measured below target, unless variables name them. benches/README.md has the variables.
# shellcheck source=benches/programs.sh
. benches/programs.sh
programs=$PWD/target/side-by-side

if measured etcd || measured nats || measured valkey; then
    dev/require.sh go || {
        echo "The clients of etcd, NATS and Valkey need Go. Install it, or set SYSTEMS=quorate." >&2
        exit 1
    }
    go build -C benches/side-by-side/go -buildvcs=false -o "$programs/load" .
fi

! measured etcd || build_etcd

if measured nats && [ -z "${NATS_SERVER:-}" ]; then
    nats_version=v2.15.4
    export NATS_SERVER=$programs/nats-$nats_version/nats-server
    [ -x "$NATS_SERVER" ] || GOBIN=${NATS_SERVER%/*} go install "github.com/nats-io/nats-server/v2@$nats_version"
fi

if measured valkey && [ -z "${VALKEY_SERVER:-}" ]; then
    export VALKEY_SERVER=$programs/valkey/bin/valkey-server
    if [ ! -x "$VALKEY_SERVER" ] && command -v micromamba >/dev/null; then
        micromamba create -q -y -p "$programs/valkey" -c conda-forge valkey-server=9.1
    fi
    [ -x "$VALKEY_SERVER" ] || VALKEY_SERVER=$(command -v valkey-server) || {
        echo "Valkey is missing. Install valkey-server or micromamba, set VALKEY_SERVER, or leave it out with SYSTEMS." >&2
        exit 1
    }
fi

! measured 0.5.0 || build_baseline

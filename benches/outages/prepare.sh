# shellcheck shell=bash disable=SC2034,SC2154  # dev/bench.sh reads this file
# Builds a current etcd from source, unless ETCD names one or it is not measured. Distributions have old releases.
etcd_version=v3.7.5
if [ -z "${ETCD:-}" ] && [[ ${options[*]} != *--systems* || ${options[*]} == *etcd* ]]; then
    export ETCD=$PWD/target/etcd-$etcd_version/etcd
    [ -x "$ETCD" ] || (
        mkdir -p "${ETCD%/*}"
        cd "${ETCD%/*}" || exit
        # `go install` refuses the module, because it has replace directives.
        [ -f go.mod ] || go mod init etcd
        go get "go.etcd.io/etcd/server/v3@$etcd_version"
        CGO_ENABLED=0 go build -mod=mod -o etcd go.etcd.io/etcd/server/v3
    )
fi

# Without namespaces of its own, the benchmark skips the faults that need them.
if command -v ip >/dev/null && unshare --net --mount true 2>/dev/null; then launcher=(unshare --net --mount); fi

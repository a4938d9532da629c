# shellcheck shell=bash disable=SC2034,SC2154  # dev/bench.sh reads this file
# shellcheck source=benches/programs.sh
. benches/programs.sh
! measured etcd || build_etcd

# Without namespaces of its own, the benchmark skips the faults that need them.
if command -v ip >/dev/null && unshare --net --mount true 2>/dev/null; then launcher=(unshare --net --mount); fi

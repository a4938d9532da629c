#!/bin/bash
# Runs YCSB on Quorate, with both stores, and on etcd. See docs/benchmarks.md.
#   benches/ycsb/run.sh [--quick] [--systems fjall,sled,etcd] [--only A,B,C,E] [--servers N] [--threads N]
#                       [--records N] [--record-bytes N] [--seconds S] [--warm-up S] [--report]
exec "$(dirname "$0")/../with-peers.sh" ycsb "$@"

#!/bin/bash
# Compares Quorate's client with jetcd on etcd and Curator on ZooKeeper. See docs/benchmarks.md.
#   benches/clients/run.sh [--quick] [--systems quorate,jetcd,curator] [--only put-64,put-1,get-64,idle]
#                          [--rounds R] [--seconds S] [--warm-up S] [--clients N]
exec "$(dirname "$0")/../with-peers.sh" clients "$@"

#!/bin/bash
# Compares locks, queues and atoms with ZooKeeper and Curator. See docs/benchmarks.md.
#   benches/coordination/run.sh [--quick] [--only own-lock,put] [--rounds R] [--seconds S]
exec "$(dirname "$0")/../with-peers.sh" coordination "$@"

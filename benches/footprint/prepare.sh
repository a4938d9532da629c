# shellcheck shell=bash  # dev/bench.sh reads this file
# shellcheck source=benches/programs.sh
. benches/programs.sh
! measured 0.5.0 || build_baseline

# shellcheck shell=bash disable=SC2034  # dev/bench.sh reads this file
# Builds a library with the echo engine, unless QUORATE_ECHO_LIBRARY names one. A separate target directory keeps that
# engine out of the release library.
[ -n "${QUORATE_ECHO_LIBRARY:-}" ] || build -p quorate-bridge --features echo --target-dir target/echo
QUORATE_LIBRARY=${QUORATE_ECHO_LIBRARY:-$PWD/target/echo/$QUORATE_PROFILE/libquorate.so}

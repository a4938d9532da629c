#!/usr/bin/env bash
# Cargo's RUSTC_WRAPPER for dev/test.sh. Optimising a test program takes longer than running it, and Cargo has no setting
# for test programs alone. The libraries that they link stay optimised, and so do the store's own tests, which compute.
# Not sh, which would drop variables such as CARGO_BIN_EXE_crash-node.
case "$CARGO_PKG_NAME $*" in
    quorate-store\ *) ;;
    *" --test "*) exec "$@" -C opt-level=0 ;;
esac
exec "$@"

#!/usr/bin/env bash
# Cargo's RUSTC_WRAPPER in `make test`: compiles test programs without optimisation, in well under half of the time. The libraries that
# they link stay as they are. Cargo has no setting for this: a profile covers both. Not sh: dash drops variables such as CARGO_BIN_EXE_crash-node.
case " $* " in
    *" --test "*) exec "$@" -C opt-level=0 ;;
    *) exec "$@" ;;
esac

#!/usr/bin/env bash
# Cargo's RUSTC_WRAPPER in `make test`, for what a profile cannot say. Not sh: dash drops variables such as CARGO_BIN_EXE_crash-node.
case " $* " in
    # Test programs compile without optimisation in well under half of the time. The libraries that they link stay as they are.
    *" --test "*) exec "$@" -C opt-level=0 ;;
    *" opt-level="*) exec "$@" ;;
    # Below level 2, a crate calls the copy of a generic function that one of its dependencies has, even an unoptimised `atomic_load`
    # (rustc's `Instance::upstream_monomorphization`). So unoptimised libraries keep theirs to themselves: the simulation runs
    # 1.2 times as fast. Build scripts, their dependencies and their probes for unstable features have no codegen-units.
    *" --crate-type lib "*" codegen-units="*" --cap-lints "*) RUSTC_BOOTSTRAP=1 exec "$@" -Z share-generics=no ;;
    *) exec "$@" ;;
esac

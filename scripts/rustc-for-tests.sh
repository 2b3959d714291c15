#!/bin/sh
# Cargo's RUSTC_WORKSPACE_WRAPPER in the profile `suite`. It compiles test programs without optimisation, which no profile can express.
# Such a program compiles for minutes otherwise, and spends most of its time in the optimised libraries.

case " $* " in
    *" --test "*) exec "$@" -C opt-level=0 ;;
    *) exec "$@" ;;
esac

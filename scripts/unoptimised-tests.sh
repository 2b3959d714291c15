#!/usr/bin/env bash
# A RUSTC_WRAPPER that compiles test programs without optimisation: docs/decisions/1100.
#
# The unit tests of a crate are a second build of that crate. Its optimisation takes far longer than they run.
# Libraries and the server stay as they are, so plain cargo shares them.

[[ " $* " == *" --test "* ]] && exec "$@" -C opt-level=0 -C codegen-units=16
exec "$@"

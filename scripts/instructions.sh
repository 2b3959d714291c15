#!/usr/bin/env bash
# Counts the instructions of typical operations and fails if one needs over 2 % more than is recorded.
#
#     scripts/instructions.sh [CASE...]       compare with benches/micro/instructions.txt
#     UPDATE=1 scripts/instructions.sh        record the present counts
#     scripts/instructions.sh --no-run        only compile the program that counts
#
# benches/README.md describes the cases and how to read a profile.

set -euo pipefail
source "$(dirname -- "${BASH_SOURCE[0]}")/env.sh"
cd -- "$root"

[[ ${1:-} == --no-run ]] || set -- -- "$@"
cargo test --locked --release --workspace --bench instructions "$@"

#!/usr/bin/env bash
# Builds the simulator and runs a campaign: docs/simulation/campaigns.md.
#
#     scripts/campaign.sh [--probes] run | replay | bugs | mutants | scale [--help]
#
# --probes builds a copy of the sources that measures line coverage and contains the mutants.
# PROFILE=dev builds faster and runs slower.

set -euo pipefail
source "$(dirname -- "${BASH_SOURCE[0]}")/env.sh"
cd -- "$root"

profile=${PROFILE:-sim}
sources=$root
if [[ ${1:-} == --probes ]]; then
    shift
    sources=$CARGO_TARGET_DIR/probes
    git ls-files --cached --others --exclude-standard | cargo run --quiet --locked -p shardforge-instrument -- "$sources"
    export SHARDFORGE_PROBES=$sources/probes.tsv CARGO_TARGET_DIR=$sources/target
fi
targets=(-p sim-tests)
if [[ $profile == dev ]]; then
    # With a test among the targets, cargo chooses the features of scripts/test.sh, and reuses its crates.
    targets=(--workspace --exclude shardforge-io-real --test purity)
fi
cargo build --locked --manifest-path "$sources/Cargo.toml" --profile "$profile" "${targets[@]}" --bin campaign
exec "$CARGO_TARGET_DIR/${profile/#dev/debug}/campaign" "$@"

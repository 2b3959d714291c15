#!/usr/bin/env bash
# Builds the simulator and runs a campaign: docs/simulation/campaigns.md.
#
#     scripts/campaign.sh [--probes | --trained] run | replay | bugs | mutants | scale | throughput [--help]
#
# --probes builds a copy of the sources that measures line coverage and contains the mutants.
# --trained builds with profile-guided optimisation. It needs `rustup component add llvm-tools`.
# PROFILE=dev builds faster and runs slower. PROFILE=suite uses the build of scripts/test.sh.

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
build() {
    cargo build --locked --manifest-path "$sources/Cargo.toml" --profile "$profile" -p sim-tests --bin campaign "$@"
}
program=${profile/#dev/debug}/campaign
# Unlike RUSTFLAGS, this key adds to the flags of .cargo/config.toml.
flags="target.'cfg(all())'.rustflags"

# Counts the branches of some seeds with an instrumented build, and writes the counts to $1.
train() {
    local folder=$CARGO_TARGET_DIR/training merge
    merge=$(rustc --print target-libdir)/../bin/llvm-profdata
    [[ -x $merge ]] || { echo "campaign.sh: --trained needs: rustup component add llvm-tools" >&2; exit 2; }
    build --target-dir "$folder" --config "$flags=['-Cprofile-generate=$folder/tools','-Clto=off']"
    LLVM_PROFILE_FILE=$folder/counts/%m.profraw "$folder/$program" run --seeds 24 --no-shrink --folder "$folder/runs" >&2 || (($? == 1))
    mkdir -p -- "${1%/*}"
    "$merge" merge --output="$1" "$folder/counts"
    rm -r -- "$folder"
}

if [[ ${1:-} == --trained ]]; then
    shift
    # The counts stay useful after a change: only the changed functions lose theirs.
    # Another dependency or compiler changes the names of all functions, though.
    counts=$CARGO_TARGET_DIR/trained/$(rustc -V | cat - Cargo.lock | cksum | cut -d' ' -f1).profdata
    [[ -f $counts ]] || train "$counts"
    CARGO_TARGET_DIR+=/trained
    build --config "$flags=['-Cprofile-use=$counts','-Cllvm-args=-no-pgo-warn-mismatch']"
elif [[ $profile == suite && $sources == "$root" ]]; then
    cargo_suite build --test purity --bin campaign
else
    build
fi
exec "$CARGO_TARGET_DIR/$program" "$@"

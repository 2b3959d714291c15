#!/usr/bin/env bash
# Builds the simulator and runs a campaign: docs/simulation/campaigns.md.
#
#     scripts/campaign.sh [--probes | --trained] run | replay | bugs | mutants | scale | throughput [--help]
#     scripts/campaign.sh bug-tests [ARGUMENTS OF cargo test]
#
# bugs, bug-tests and --bug build a copy of the sources that contains the planted bugs: docs/simulation/bugs.md.
# --probes builds a copy of the sources that measures line coverage and contains the mutants.
# --trained builds with profile-guided optimisation. It needs `rustup component add llvm-tools`.
# PROFILE=dev builds faster and runs slower. PROFILE=release uses the build of scripts/test.sh.

set -euo pipefail
source "$(dirname -- "${BASH_SOURCE[0]}")/env.sh"
cd -- "$root"

profile=${PROFILE:-sim}
sources=$root
# Makes the copy with `probes` or with `bugs`. It has its own build, because cargo would take its crates for the original ones.
instrument() {
    sources=$CARGO_TARGET_DIR/$1
    git ls-files --cached --others --exclude-standard | cargo run --quiet --locked -p shardforge-instrument -- "$1" "$sources"
    export "SHARDFORGE_${1^^}=$sources/$1.tsv" CARGO_TARGET_DIR=$sources/target
}
command=${1:-}
[[ $command == --trained ]] && command=${2:-}
if [[ $command == --probes ]]; then
    shift
    instrument probes
elif [[ $command == bugs || $command == bug-tests || " $* " == *" --bug"[\ =]* ]]; then
    instrument bugs
fi

if [[ ${1:-} == bug-tests ]]; then
    shift
    (($#)) || set -- --lib --test raft_group --test world --test campaign planted_
    exec cargo test --locked --manifest-path "$sources/Cargo.toml" --profile "$profile" --no-fail-fast \
        -p shardforge-kv -p core-tests -p sim-tests "$@"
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
elif [[ $profile == release && $sources == "$root" ]]; then
    # With the packages of scripts/test.sh and a test among the targets, the libraries have the same features as there.
    cargo build --locked --release --workspace --test campaign --bin campaign
else
    build
fi
exec "$CARGO_TARGET_DIR/$program" "$@"

#!/usr/bin/env bash
# Replays all fuzz corpora, then runs each fuzz target for a while.
#
#     scripts/fuzz.sh [--seconds 20] [--seed 1] [TARGET...]
#
# A target is a file in fuzz/fuzz_targets. Its corpus is the directory fuzz/corpus/<target>, its dictionary
# the file fuzz/dictionaries/<target>.dict.
#
# New inputs are saved below the target directory, so a run does not change the repository. Inputs that crash
# a target are saved in fuzz/artifacts/<target>/. Add them to the corpus when the bug is fixed.
#
# With seed 1 each run starts from the corpus alone, so its result does not depend on earlier runs. With any
# other seed a run continues from the inputs that earlier runs with that seed have found.
#
# The fuzzer is guided by coverage, so all crates are compiled again with instrumentation. They are not optimised.
# For long runs and for sql_statements, set CARGO_PROFILE_FUZZ_OPT_LEVEL=1.

set -euo pipefail
source "$(dirname -- "${BASH_SOURCE[0]}")/env.sh"
cd -- "$root"

seconds=20
seed=1
targets=()
while [[ $# -gt 0 ]]; do
    case $1 in
        --seconds) seconds=${2:?--seconds needs a number}; shift ;;
        --seed) seed=${2:?--seed needs a number}; shift ;;
        -*) sed -n '2,16s/^# \{0,1\}//p' "${BASH_SOURCE[0]}"; exit 2 ;;
        *) targets+=("$1") ;;
    esac
    shift
done
if [[ ${#targets[@]} -eq 0 ]]; then
    for file in fuzz/fuzz_targets/*.rs; do
        [[ -f $file ]] && targets+=("$(basename -- "$file" .rs)")
    done
fi
if [[ ${#targets[@]} -eq 0 ]]; then
    echo "fuzz/fuzz_targets contains no targets"
    exit 0
fi

# The flags in fuzz/.cargo/config.toml apply only if cargo is started in that directory.
triple=x86_64-unknown-linux-gnu
(cd fuzz && cargo build --locked --profile fuzz --target "$triple" "${targets[@]/#/--bin=}")
programs=$CARGO_TARGET_DIR/$triple/fuzz

run() {
    local target=$1 binary corpus found artifacts words count inputs=() options
    binary=$programs/$target
    corpus=fuzz/corpus/$target
    found=$CARGO_TARGET_DIR/fuzz-found/$target-$seed
    [[ $seed != 1 ]] || rm -rf -- "$found"
    artifacts=fuzz/artifacts/$target
    mkdir -p "$found" "$artifacts"
    [[ -d $corpus ]] && inputs=("$corpus")
    options=(-artifact_prefix="$artifacts/" -timeout=10 -rss_limit_mb=2048 -print_final_stats=1)
    # One input of this target starts a node and runs many statements.
    [[ $target != sql_statements ]] || options+=(-timeout=60 -len_control=0 -max_len=2048)
    words=fuzz/dictionaries/$target.dict
    [[ -f $words ]] && options+=(-dict="$words")
    count=$(find ${inputs[@]:-/dev/null} -type f | wc -l)
    printf '\n-- %s: replaying %s inputs\n' "$target" "$count"
    "$binary" "${options[@]}" -runs=0 ${inputs[@]+"${inputs[@]}"} || return 1
    printf '\n-- %s: fuzzing for %s s\n' "$target" "$seconds"
    # `exec` replaces this subshell, so that a signal to the subshell ends the target.
    exec "$binary" "${options[@]}" -seed="$seed" -max_total_time="$seconds" \
        "$found" ${inputs[@]+"${inputs[@]}"}
}

# Run one target per processor at the same time, each with its own log.
logs=$(mktemp -d)
pids=()
trap 'kill "${pids[@]}" 2>/dev/null || true; rm -rf -- "$logs"' EXIT
trap 'exit 130' INT TERM
together=$(nproc)
failed=0
for ((first = 0; first < ${#targets[@]}; first += together)); do
    some=("${targets[@]:first:together}")
    pids=()
    for target in "${some[@]}"; do
        run "$target" >"$logs/$target" 2>&1 &
        pids+=($!)
    done
    for at in "${!some[@]}"; do
        wait "${pids[at]}" || failed=1
        cat -- "$logs/${some[at]}"
    done
    pids=()
    [[ $failed == 0 ]] || exit 1
done

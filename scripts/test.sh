#!/usr/bin/env bash
# Installs missing packages and runs all tests. They must pass before a change is merged.
#
#     scripts/test.sh [--yes] [--keep-going] [STAGE...]       (--list shows the stages)
#
# Stops at the first stage that fails. At the end it prints the result and the duration of each stage.
# No test is skipped because a tool is missing.
#
# All tests share one build, in the profile `suite`. Its server has the assertions of the simulator, and planted bugs that
# are switched off. The stage `release` runs only on request: it builds the server of start.sh and tests that.

set -euo pipefail
source "$(dirname -- "${BASH_SOURCE[0]}")/env.sh"
cd -- "$root"

stages=(setup fmt archive clippy docs features build units e2e house tests instructions campaign fuzz)
all_stages=("${stages[@]}" release)
# The tests of the server mostly wait. So in a run of all stages, these stages use the idle processor time meanwhile.
# Their results do not depend on time.
background=(house tests instructions campaign)
server=(--locked -p shardforge-io-real)
server_binary=$suite/shardforge
# The tests must also pass on a disk that other files have mostly filled.
export SHARDFORGE_STORAGE_DISK_WARN_PERCENT=98 SHARDFORGE_STORAGE_DISK_FULL_PERCENT=99
export CARGO_TERM_COLOR=${CARGO_TERM_COLOR:-auto}

usage() { sed -n '2,10s/^# \{0,1\}//p' "${BASH_SOURCE[0]}"; }

about() {
    case $1 in
        setup) echo "install the system packages that the tests need" ;;
        fmt) echo "cargo fmt --check" ;;
        clippy) echo "clippy for all crates, warnings are errors" ;;
        house) echo "code style rules, and no I/O in the core" ;;
        units) echo "unit tests and the examples in docstrings" ;;
        tests) echo "the test programs of the core, the protocols and the simulator" ;;
        campaign) echo "seeds of the simulator that depend on the commit" ;;
        archive) echo "build RocksDB, once per machine" ;;
        build) echo "build the server, the simulator and all tests" ;;
        features) echo "the released server compiles, and depends on no simulated clock and no planted bug" ;;
        release) echo "only on request: build the released server, check its symbols, run it as real nodes" ;;
        instructions) echo "typical operations need at most 2 % more instructions than is recorded" ;;
        e2e) echo "the server's tests: processes, psql, pgbench" ;;
        fuzz) echo "replay the fuzz corpora, then mutate each of their inputs" ;;
        docs) echo "cargo doc, warnings are errors" ;;
    esac
}

stage_setup() { "$here/setup.sh" --for test "${setup[@]}"; }

stage_fmt() { cargo fmt --all --check; }

# --all-targets omits a target with `test = false`.
stage_clippy() {
    cargo_suite clippy --all-targets -- -D warnings
    cargo_suite clippy --test nodes -- -D warnings
}

stage_build() {
    cargo_suite build --bins --examples --tests --bench instructions
    cargo_suite build --test nodes
}

stage_house() { cargo_suite test --test house --test purity; }

# shellcheck disable=SC2046 # each word is a flag
stage_units() {
    cargo_suite test --no-fail-fast --lib $(tested_targets bin)
    cargo_suite test --doc
}

# Prints the flags that select the tests in all targets of the kind $1, except for those with the further names.
tested_targets() {
    cargo metadata --no-deps --format-version 1 | python3 -c '
import json, sys
kind, *others = sys.argv[1:]
targets = [target for package in json.load(sys.stdin)["packages"] for target in package["targets"]]
print(*{"--%s=%s" % (kind, it["name"]) for it in targets if it["kind"] == [kind] and it["test"] and it["name"] not in others})' "$@"
}

# shellcheck disable=SC2046 # each word is a flag
stage_tests() { cargo_suite test --no-fail-fast $(tested_targets test house purity e2e); }

# The seeds come from the commit's files, so a rebase without changes keeps them. An archive has no commit.
stage_campaign() {
    local tree
    tree=$(git rev-parse 'HEAD^{tree}' 2>/dev/null) || tree=1
    rm -rf -- "$CARGO_TARGET_DIR/short-campaign"
    PROFILE=suite "$here/campaign.sh" run --base "$((16#${tree:0:8}))" --seeds 10 --no-shrink --folder "$CARGO_TARGET_DIR/short-campaign"
}

stage_archive() { "$here/rocksdb-archive.sh" >/dev/null; }

stage_features() {
    local crates
    crates=$(cargo tree "${server[@]}" --edges normal --prefix none --format '{lib} {f}')
    grep -q '^shardforge_core ' <<<"$crates"
    if grep -E '^(madsim|turmoil) |planted|test-util' <<<"$crates"; then
        echo "the server must not have these crates and features" >&2
        return 1
    fi
    cargo check --profile suite "${server[@]}"
}

stage_release() {
    cargo build --release "${server[@]}" --bin shardforge
    server_binary=$CARGO_TARGET_DIR/release/shardforge
    check_symbols
    test_real_nodes
}

# madsim and the shim for turmoil define these symbols, and planted bugs contain a marker string. The server must
# contain neither.
check_symbols() {
    local defined symbol failed=0
    defined=$(nm --defined-only --format=posix "$server_binary")
    # First check that nm lists any symbols.
    grep -q '^main T' <<<"$defined" || { echo "nm lists no main in $server_binary" >&2; failed=1; }
    for symbol in clock_gettime getrandom; do
        if grep -q "^$symbol [^U]" <<<"$defined"; then
            echo "the server defines $symbol: a simulator is linked into it" >&2
            failed=1
        fi
    done
    if grep -qa 'shardforge-planted-bug' "$server_binary"; then
        echo "the server contains planted bugs: the feature planted is enabled" >&2
        failed=1
    fi
    return "$failed"
}

stage_e2e() {
    cargo_suite test --test e2e
    test_real_nodes
}

test_real_nodes() {
    # This also builds the launcher's program.
    SHARDFORGE_BIN=$server_binary cargo_suite test --test nodes -- --test-threads 1 --skip ::long::
    export LAUNCHER_BIN=$suite/launcher
    local script any=no
    for script in scripts/e2e/*.sh; do
        [[ -f $script ]] || continue
        any=yes
        printf '\n-- %s\n' "$script"
        SHARDFORGE_BIN=$server_binary bash "$script"
    done
    [[ $any == yes ]] || echo "scripts/e2e contains no scripts"
}

stage_instructions() { "$here/instructions.sh"; }

stage_fuzz() { "$here/fuzz.sh" --unguided; }

stage_docs() {
    RUSTDOCFLAGS="-D warnings --cfg madsim --cfg tokio_unstable" cargo_suite doc --no-deps --lib --examples
}

setup=()
keep_going=no
chosen=()
while [[ $# -gt 0 ]]; do
    case $1 in
        --yes | -y) setup+=(--yes) ;;
        --keep-going) keep_going=yes ;;
        --list)
            for stage in "${all_stages[@]}"; do printf '%-14s %s\n' "$stage" "$(about "$stage")"; done
            exit 0
            ;;
        --help | -h) usage; exit 0 ;;
        -*) usage >&2; exit 2 ;;
        *)
            [[ " ${all_stages[*]} " == *" $1 "* ]] || { echo "unknown stage $1: see --list" >&2; exit 2; }
            chosen+=("$1")
            ;;
    esac
    shift
done
[[ ${#chosen[@]} -gt 0 ]] && stages=("${chosen[@]}")

results=()
failed=0
began=$SECONDS
table() {
    printf '\n%-14s %7s  %s\n' stage seconds result
    local row
    for row in "${results[@]}"; do printf '%-14s %7s  %s\n' $row; done
    printf '%-14s %7s  %s\n' total $((SECONDS - began)) "$(verdict "$failed")"
}
verdict() { [[ $1 == 0 ]] && echo ok || echo FAILED; }

logs=$(mktemp -d)
lane=
trap '[[ -z $lane ]] || kill -- "-$lane" 2>/dev/null || true; rm -rf -- "$logs"' EXIT

# Runs a stage, and writes its seconds and its exit code to a file.
run_stage() {
    local stage_began=$SECONDS code
    case $1 in setup | fmt | archive) ;; *) use_rocksdb_archive ;; esac
    set +e
    (set -e; "stage_$1")
    code=$?
    set -e
    echo "$((SECONDS - stage_began)) $code" >"$logs/$1.result"
}

run_background() {
    renice -n 19 -p "$BASHPID" >/dev/null
    for stage in "${background[@]}"; do
        run_stage "$stage" >"$logs/$stage.log" 2>&1
        grep -q ' 0$' "$logs/$stage.result" || echo "the stage $stage has failed in the background: $logs/$stage.log" >&2
    done
}

for stage in "${stages[@]}"; do
    printf '\n== %s: %s\n' "$stage" "$(about "$stage")"
    if [[ $stage == units && ${#chosen[@]} == 0 ]]; then
        # With job control the stages get a process group, which ends with this script.
        set -m
        run_background </dev/null &
        set +m
        lane=$!
    fi
    if [[ -n $lane && " ${background[*]} " == *" $stage "* ]]; then
        wait
        cat -- "$logs/$stage.log"
    else
        run_stage "$stage"
    fi
    read -r seconds code <"$logs/$stage.result"
    results+=("$stage $seconds $(verdict "$code")")
    if [[ $code -ne 0 ]]; then
        failed=1
        [[ $keep_going == yes ]] || break
    fi
done
table
exit "$failed"

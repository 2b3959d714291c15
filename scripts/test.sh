#!/usr/bin/env bash
# Installs missing packages and runs all tests. They must pass before a change is merged.
#
#     scripts/test.sh [--yes] [--keep-going] [STAGE...]       (--list shows the stages)
#
# Stops at the first stage that fails. At the end it prints the result and the duration of each stage.
# No test is skipped because a tool is missing.
#
# The tests use two profiles: `release` for the server, as start.sh does, and `dev` for everything else.
# A third profile would compile several hundred crates again.

set -euo pipefail
source "$(dirname -- "${BASH_SOURCE[0]}")/env.sh"
cd -- "$root"

stages=(setup fmt archive clippy docs server symbols instructions e2e house tests campaign fuzz)
# The server's core is compiled on one thread, and its tests mostly wait. So in a run of all stages, these stages use the idle
# processor time meanwhile. Their results do not depend on time.
background=(house tests campaign)
checked=(--release --workspace --exclude shardforge-fuzz)
not_server=(--workspace --exclude shardforge-io-real)
server=(--release -p shardforge-io-real)
server_binary=$CARGO_TARGET_DIR/release/shardforge
export CARGO_TERM_COLOR=${CARGO_TERM_COLOR:-auto}

usage() { sed -n '2,10s/^# \{0,1\}//p' "${BASH_SOURCE[0]}"; }

about() {
    case $1 in
        setup) echo "install the system packages that the tests need" ;;
        fmt) echo "cargo fmt --check" ;;
        clippy) echo "clippy for all crates, warnings are errors" ;;
        house) echo "code style rules, and no I/O in the core" ;;
        tests) echo "all tests except for the server's: core, simulator, other crates" ;;
        campaign) echo "seeds of the simulator that depend on the commit" ;;
        archive) echo "build RocksDB, once per machine" ;;
        server) echo "build the server" ;;
        symbols) echo "the server contains no simulated clock and no planted bug" ;;
        instructions) echo "typical operations need at most 2 % more instructions than is recorded" ;;
        e2e) echo "the server's tests: processes, psql, pgbench" ;;
        fuzz) echo "replay the fuzz corpora, then mutate each of their inputs" ;;
        docs) echo "cargo doc, warnings are errors" ;;
    esac
}

stage_setup() { "$here/setup.sh" --for test "${setup[@]}"; }

stage_fmt() { cargo fmt --all --check; }

# Use the server's profile, so that build scripts compile its C code (such as the allocator) only once.
stage_clippy() {
    cargo clippy --locked "${checked[@]}" --all-targets -- -D warnings
    # --all-targets omits a target with `test = false`.
    cargo clippy --locked "${checked[@]}" --test nodes -- -D warnings
}

# All stages must select the same packages. Another selection, such as `-p shardforge-core`, enables other features of
# common crates, and cargo would compile these crates and the core again.
stage_house() { cargo test --locked "${not_server[@]}" --test house --test purity; }

stage_tests() { cargo test --locked --no-fail-fast "${not_server[@]}"; }

# The seeds come from the commit's files, so a rebase without changes keeps them. An archive has no commit.
stage_campaign() {
    local tree
    tree=$(git rev-parse 'HEAD^{tree}' 2>/dev/null) || tree=1
    rm -rf -- "$CARGO_TARGET_DIR/short-campaign"
    PROFILE=dev "$here/campaign.sh" run --base "$((16#${tree:0:8}))" --seeds 10 --no-shrink --folder "$CARGO_TARGET_DIR/short-campaign"
}

stage_archive() { "$here/rocksdb-archive.sh" >/dev/null; }

stage_server() { cargo build --locked "${server[@]}" --bin shardforge; }

# madsim and the shim for turmoil define these symbols, and planted bugs contain a marker string. The server must
# contain neither.
stage_symbols() {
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
    # The tests must also pass on a disk that other files have mostly filled.
    export SHARDFORGE_STORAGE_DISK_WARN_PERCENT=98 SHARDFORGE_STORAGE_DISK_FULL_PERCENT=99
    # The unit tests compile the crate a second time, which takes minutes with optimisation.
    cargo test --locked "${server[@]}" --lib --config profile.release.package.shardforge-io-real.opt-level=0
    # This also builds the launcher's program. The stage `tests` has the same dependencies.
    SHARDFORGE_BIN=$server_binary cargo test --locked "${not_server[@]}" --test nodes -- --test-threads 1 --skip ::long::
    export LAUNCHER_BIN=$CARGO_TARGET_DIR/debug/launcher
    cargo test --locked "${server[@]}" --bins --test '*'
    cargo test --locked "${server[@]}" --doc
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

# The same profile as for clippy, so that checked crates are reused.
stage_docs() {
    RUSTDOCFLAGS="-D warnings --cfg madsim --cfg tokio_unstable" \
        cargo doc --locked --no-deps "${checked[@]}" --lib
}

setup=()
keep_going=no
chosen=()
while [[ $# -gt 0 ]]; do
    case $1 in
        --yes | -y) setup+=(--yes) ;;
        --keep-going) keep_going=yes ;;
        --list)
            for stage in "${stages[@]}"; do printf '%-14s %s\n' "$stage" "$(about "$stage")"; done
            exit 0
            ;;
        --help | -h) usage; exit 0 ;;
        -*) usage >&2; exit 2 ;;
        *)
            [[ " ${stages[*]} " == *" $1 "* ]] || { echo "unknown stage $1: see --list" >&2; exit 2; }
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
    case $1 in clippy | server | instructions | e2e | docs) use_rocksdb_archive ;; esac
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
    if [[ $stage == archive && ${#chosen[@]} == 0 ]]; then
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

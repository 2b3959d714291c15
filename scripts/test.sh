#!/usr/bin/env bash
# Installs missing packages and runs the tests. They must pass before a change is merged.
#
#     scripts/test.sh [--yes] [--keep-going] [long | STAGE...]       (--list shows the stages)
#
# Stops at the first stage that fails. At the end it prints the result and the duration of each stage.
# No test is skipped because a tool is missing.
#
# The tests share one build, in the profile of the released program. `long` runs the stages that take too long for
# each commit. Run it after a large change, and before a release.

set -euo pipefail
source "$(dirname -- "${BASH_SOURCE[0]}")/env.sh"
cd -- "$root"

stages=(setup fmt clippy build tests nodes conformance protocols pages instructions campaign fuzz)
long_stages=(docs clients guides simulators bugs coverage release dependencies)
all_stages=("${stages[@]}" "${long_stages[@]}")
# The tests of real nodes mostly wait. In a run of all stages, these use the idle processor. Their results do not depend on time.
background=(instructions campaign fuzz)
# With another selection of packages cargo compiles the network libraries again.
everything=(--locked --release --workspace)
programs=$CARGO_TARGET_DIR/release
export SHARDFORGE_BIN=$programs/shardforge LAUNCHER_BIN=$programs/launcher TRANSFERS_BIN=$programs/examples/transfers
export RUSTC_WRAPPER=$here/unoptimised-tests.sh
# The tests must also pass on a disk that other files have mostly filled.
export SHARDFORGE_STORAGE_DISK_WARN_PERCENT=98 SHARDFORGE_STORAGE_DISK_FULL_PERCENT=99
# The seed comes from the commit's files, so a rebase without changes keeps it. An archive has no commit.
tree=$(git rev-parse 'HEAD^{tree}' 2>/dev/null) || tree=1
seed=$((16#${tree:0:7}))

usage() { sed -n '2,10s/^# \{0,1\}//p' "${BASH_SOURCE[0]}"; }

about() {
    case $1 in
        setup) echo "install the system packages that the tests need, and compile RocksDB" ;;
        fmt) echo "cargo fmt --check" ;;
        clippy) echo "clippy for all crates, warnings are errors" ;;
        docs) echo "long: cargo doc, warnings are errors" ;;
        build) echo "build the server, the simulator and all tests; the later stages need it" ;;
        tests) echo "cargo test" ;;
        nodes) echo "real nodes: recovery, backups, security, changes of the cluster" ;;
        conformance) echo "PostgreSQL's regression files and isolation specs, and recorded interleavings" ;;
        protocols) echo "one client for each protocol" ;;
        pages) echo "links, the generated reference, and the commands of the README and the tutorial" ;;
        instructions) echo "typical operations need at most 2 % more instructions than is recorded" ;;
        campaign) echo "seeds of the simulator that depend on the commit" ;;
        fuzz) echo "fuzz the targets that need no node, with coverage and a seed from the commit" ;;
        clients) echo "long: the other clients, the console and the commands; needs Node.js 26" ;;
        guides) echo "long: the commands of the guides" ;;
        simulators) echo "long: 50 seeds of each recovery scenario under madsim and turmoil" ;;
        bugs) echo "long: the tests and the simulator find each planted bug" ;;
        coverage) echo "long: fuzz each target for a minute" ;;
        release) echo "long: the program of cargo build --release contains no simulated clock" ;;
        dependencies) echo "long: cargo deny, which downloads advisories from GitHub" ;;
    esac
}

# Prints a command, and runs it.
step() {
    printf '\n-- %s\n' "$*"
    "$@"
}

stage_setup() { "$here/setup.sh" --for test "${setup[@]}"; }

stage_fmt() { cargo fmt --all --check; }

# --all-targets omits a target with `test = false`.
stage_clippy() {
    cargo clippy "${everything[@]}" --all-targets -- -D warnings
    cargo clippy "${everything[@]}" --test nodes -- -D warnings
}

stage_docs() {
    RUSTDOCFLAGS="-D warnings --cfg madsim --cfg tokio_unstable" cargo doc "${everything[@]}" --no-deps --lib --examples
}

stage_build() {
    cargo test "${everything[@]}" --no-run
    cargo test "${everything[@]}" --no-run --test nodes --bench instructions
}

stage_tests() { cargo test "${everything[@]}" --no-fail-fast; }

stage_nodes() { cargo test "${everything[@]}" --test nodes -- --test-threads 1 --skip ::long::; }

stage_conformance() {
    step scripts/e2e/conformance.sh
    step scripts/e2e/isolation.sh
    step clients/interleavings/run.py replay clients/interleavings/sample.jsonl
}

stage_protocols() {
    step scripts/e2e/clients.sh
    step scripts/e2e/cells.sh
    step clients/api/run.py http grpcio
    step clients/bulk/run.sh
    step clients/replication/run.py
}

stage_pages() {
    step scripts/book.py --check
    step scripts/reference.py --check
    step scripts/pages.py README.md docs/tutorial.md
}

stage_instructions() { "$here/instructions.sh"; }

stage_campaign() {
    rm -rf -- "$CARGO_TARGET_DIR/short-campaign"
    "$programs/campaign" run --base "$seed" --seeds 10 --no-shrink --folder "$CARGO_TARGET_DIR/short-campaign"
}

stage_fuzz() {
    "$here/fuzz.sh" --seconds 10 --seed "$seed" api_request bulk_load log_segment peer_frame peer_stream pgwire_frame sql_text
}

stage_clients() {
    # Debian's Node.js is older, so setup.sh cannot install it.
    [[ $(node --print 'parseInt(process.versions.node)') -ge 26 ]] || { echo "install Node.js 26 or newer: https://nodejs.org" >&2; return 1; }
    step clients/api/run.py hostile floods manager limits
    step clients/balancer/run.sh
    step clients/console/run.sh suite
    step clients/monitoring/run.py statistics logs traces rotel secrets promtool exporter overrides lineage
    step clients/replication/subscribe.py
    step clients/replication/recover.py
    step clients/replication/hostile.py
    step scripts/demo.py story endings no_folder empty_directory
    step scripts/shell.py
    step scripts/e2e/sim.sh
}

stage_guides() { scripts/pages.py docs/guides/*.md; }

stage_simulators() { SIM_SEEDS=50 SIM_BASE=$seed cargo test "${everything[@]}" --no-fail-fast --test madsim --test turmoil recovery; }

stage_bugs() {
    step "$here/campaign.sh" bug-tests
    step "$here/campaign.sh" bugs --ranges 1
}

# Without optimisation, one input of sql_statements takes seconds.
stage_coverage() { CARGO_PROFILE_FUZZ_OPT_LEVEL=1 "$here/fuzz.sh" --seconds 60 --seed "$seed"; }

stage_dependencies() {
    command -v cargo-deny >/dev/null || cargo install --locked cargo-deny
    step cargo deny --locked check bans licenses sources
    step cargo deny --locked check advisories
}

# madsim and the shim for turmoil replace two functions of the C library.
stage_release() {
    cargo build --locked --release
    local defined
    defined=$(nm --dynamic --defined-only --format=posix "$SHARDFORGE_BIN")
    # jemalloc replaces malloc in the same way, so this list shows such functions.
    grep -q '^malloc T' <<<"$defined"
    if grep -E '^(clock_gettime|getrandom) ' <<<"$defined"; then
        echo "a simulator is linked into the server" >&2
        return 1
    fi
    step scripts/pages.py README.md docs/tutorial.md
}

setup=()
keep_going=no
chosen=()
while [[ $# -gt 0 ]]; do
    case $1 in
        --yes | -y) setup+=(--yes) ;;
        --keep-going) keep_going=yes ;;
        long) chosen+=(setup build "${long_stages[@]}") ;;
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
    set +e
    (set -e; "stage_$1")
    code=$?
    set -e
    echo "$((SECONDS - stage_began)) $code" >"$logs/$1.result"
}

run_background() {
    renice -n 19 -p "$BASHPID" >/dev/null
    for stage in "${background[@]}"; do run_stage "$stage" >"$logs/$stage.log" 2>&1; done
}

for stage in "${stages[@]}"; do
    printf '\n== %s: %s\n' "$stage" "$(about "$stage")"
    if [[ $stage == nodes && ${#chosen[@]} == 0 ]]; then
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

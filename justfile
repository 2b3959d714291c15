# Shortcuts for common commands. Each is one cargo command or one script, so `just` is optional.

# List all recipes
default:
    @just --list

# Install missing packages, build the server and start a single node
start *args:
    scripts/start.sh {{args}}

# Install missing packages and run the tests of CI; `just test long` runs the others
test *stages:
    scripts/test.sh {{stages}}

# Test the core (no C++, no async runtime)
core filter="":
    cargo test -p core-tests {{filter}}

# Replay one seed of the simulator and write a trace
seed number filter="":
    SIM_SEED={{number}} SIM_TRACE=target/traces cargo test -p sim-tests {{filter}}

# Simulate many seeds
swarm seeds="2000" base="1":
    SIM_SEEDS={{seeds}} SIM_BASE={{base}} SIM_JOBS=2 cargo test --profile sim -p sim-tests --test world

# Check that the simulator finds all planted bugs
planted:
    scripts/campaign.sh bug-tests
    scripts/campaign.sh bugs

# Build the server
server:
    cargo build --release

# Update the golden files from the present results. Review the diff before you commit it
golden:
    UPDATE=1 cargo test --test golden --test plan_golden

fmt:
    cargo fmt --all

lint:
    cargo clippy --workspace --all-targets -- -D warnings

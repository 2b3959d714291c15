#!/usr/bin/env bash
# Checks Cargo.lock against the advisories of RustSec, with the rules of deny.toml.
#
#     scripts/advisories.sh [OPTION of `cargo deny check`...]
#
# It is not in CI: it downloads the advisories from GitHub, and its result changes without a commit. Run it before a release.

set -euo pipefail
cd -- "$(dirname -- "${BASH_SOURCE[0]}")/.."
if ! command -v cargo-deny >/dev/null; then
    echo "cargo-deny is missing. Install it with: cargo install --locked cargo-deny" >&2
    exit 69
fi
exec cargo-deny --locked check "$@" advisories

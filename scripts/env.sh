# Sourced by start.sh, test.sh and fuzz.sh: sets the directories for builds.
#
# * Unsets RUSTFLAGS, which would replace the flags in .cargo/config.toml and so rebuild everything.
# * In CI the target directory is outside the clone, so that later clones can reuse the other crates.

here=$(cd -- "$(dirname -- "${BASH_SOURCE[0]}")" && pwd)
root=$(dirname -- "$here")
cache=${SHARDFORGE_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/shardforge}

if [[ -n ${RUSTFLAGS+set} ]]; then
    echo "${0##*/}: ignoring RUSTFLAGS, which would replace the flags of .cargo/config.toml" >&2
    unset RUSTFLAGS
fi
unset CARGO_ENCODED_RUSTFLAGS

if [[ -n ${CI:-} && ${CI:-} != false && -z ${CARGO_TARGET_DIR:-} ]]; then
    CARGO_TARGET_DIR=$cache/target
fi
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$root/target}

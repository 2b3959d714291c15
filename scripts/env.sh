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

# Makes cargo link this machine's RocksDB archive, and builds the archive if it does not exist. Without it cargo
# compiles RocksDB in each profile, which is slower.
use_rocksdb_archive() {
    [[ -z ${ROCKSDB_LIB_DIR:-} ]] || return 0
    local exports
    if exports=$("$here/rocksdb-archive.sh"); then
        eval "$exports"
    else
        printf '%s: continuing without the RocksDB archive\n' "${0##*/}" >&2
    fi
}

# The programs of scripts/test.sh.
suite=$CARGO_TARGET_DIR/suite

# Runs a command of cargo in the build of scripts/test.sh. Its targets must include a test, a benchmark or an example.
# With another selection cargo enables other features of common crates, and compiles these crates and the core again.
cargo_suite() {
    use_rocksdb_archive
    # The wrapper's path is part of the names of all results. With this link, another clone replaces them instead of adding its own.
    mkdir -p -- "$suite"
    ln -sf -- "$here/rustc-for-tests.sh" "$suite/wrapper"
    RUSTC_WORKSPACE_WRAPPER=$suite/wrapper cargo "$1" --locked --profile suite --workspace "${@:2}"
}

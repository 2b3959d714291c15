#!/usr/bin/env bash
# Builds a static RocksDB archive once per machine.
#
# The crate librocksdb-sys compiles 343 C++ files for each profile and each target directory, which takes about 25
# minutes of CPU time. This script compiles the same sources with the same defines into an archive in the user's
# cache. It combines the sources into a few files, because most of the time goes into the headers. It writes the
# archive's path to .cargo/local.toml, so that cargo and editors link the archive.
#
# Without that file `cargo build` compiles the C++ code itself. LZ4 is not part of the archive: the crate lz4-sys
# always compiles its four C files.
#
# Invariants
#   * An existing archive is complete: it is built in another directory, which is then renamed.
#   * The directory's name contains the crate's version and a hash of compiler, source versions and flags.
#     So a change of any of them leads to a new archive.
#   * If two runs start at the same time, only one builds the archive (flock).
#
# Environment: SHARDFORGE_CACHE (directory), SHARDFORGE_JOBS (number of compilers; default: all cores), CXX.

set -euo pipefail

here=$(cd -- "$(dirname -- "${BASH_SOURCE[0]}")" && pwd)
root=$(dirname -- "$here")
optimised_units=6
plain_units=2
# No read, write or compaction of a node runs these sources, so they are compiled without optimisation.
rarely_used='^(utilities|tools|test_util|trace_replay)/|^table/(adaptive|cuckoo|plain|external_table|sst_file_dumper)'
rarely_used+='|^options/(c|db_|options_)|^cache/(clock_cache|.*secondary)|^memtable/(hash_|vectorrep|wbwi)'
rarely_used+='|^db/(repair|experimental|import_|forward_iterator|db_info_dumper|event_helpers|wal_|transaction_log)'
rarely_used+='|^db/blob/blob_(file|log|source|write)|^db/db_impl/.*(secondary|follower|readonly|compacted|experimental)'
rarely_used+='|^db/compaction/.*(service_job|fifo)|^env/(mock_env|env_chroot|fs_on_demand|fs_remap|file_system_tracer)'
rarely_used+='|^util/(io_dispatcher|auto_tune|simple_mixed|udt_util)'
jobs=${SHARDFORGE_JOBS:-$(nproc)}
cxx=${CXX:-g++}
cache=${SHARDFORGE_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/shardforge}

log() { printf 'rocksdb-archive: %s\n' "$*" >&2; }
die() { log "$*"; exit 1; }

command -v "$cxx" >/dev/null || die "no C++ compiler '$cxx' (scripts/setup.sh installs one)"

# Find the sources in cargo's registry. Cargo downloads them if they are missing.
wanted='"manifest_path":"[^"]*/(librocksdb-sys|lz4-sys)-[^"/]*/Cargo\.toml"'
crates=$(cargo metadata --locked --format-version 1 --manifest-path "$root/Cargo.toml" |
    grep -oE "$wanted" | cut -d'"' -f4 | sort -u) ||
    die "cargo metadata failed, or does not list librocksdb-sys"
crate_dir() { grep -E "/$1-[^/]*/Cargo\.toml$" <<<"$crates" | sed 's|/Cargo\.toml$||' | tail -n 1; }
rocks=$(crate_dir librocksdb-sys)
lz4=$(crate_dir lz4-sys)
[[ -f "$rocks/rocksdb_lib_sources.txt" ]] || die "no rocksdb_lib_sources.txt in '$rocks'"
[[ -f "$lz4/liblz4/lib/lz4.h" ]] || die "no lz4.h in '$lz4'"

# The same flags as in the crate's build.rs for Linux with only the feature lz4.
flags=(-std=c++20 -fPIC -ffunction-sections -fdata-sections -w -include cstdint
    -DLZ4=1 -DNDEBUG=1 -DHAVE_ALIGNED_NEW -DHAVE_UINT128_EXTENSION -DOS_LINUX
    -DROCKSDB_PLATFORM_POSIX -DROCKSDB_LIB_IO_POSIX -DROCKSDB_SCHED_GETCPU_PRESENT
    -DROCKSDB_AUXV_GETAUXVAL_PRESENT -DROCKSDB_FALLOCATE_PRESENT -DROCKSDB_RANGESYNC_PRESENT
    -I"$rocks/rocksdb/include" -I"$rocks/rocksdb" -I"$rocks" -I"$lz4/liblz4/lib"
    -I"$rocks/rocksdb/third-party/gtest-1.8.1/fused-src")

version=${rocks##*/librocksdb-sys-}
recipe() {
    "$cxx" --version
    "$cxx" -dumpmachine
    printf '%s\n' "${rocks##*/}" "${lz4##*/}" "$optimised_units $plain_units $rarely_used" "${flags[@]##*/}"
}
hash=$(recipe | sha256sum | cut -c1-12)
dir=$cache/rocksdb-${version//+/-}-$hash

configure_cargo() {
    printf '# Written by scripts/rocksdb-archive.sh.\n[env]\nROCKSDB_LIB_DIR = "%s"\nROCKSDB_STATIC = "1"\n' "$dir" \
        >"$root/.cargo/local.toml"
}

mkdir -p "$cache"
exec 9>"$dir.lock"
flock -n 9 || { log "waiting for another run that builds the archive"; flock 9; }
if [[ -f "$dir/librocksdb.a" ]]; then
    configure_cargo
    exit 0
fi

work=$dir.building
rm -rf -- "$work"
mkdir -- "$work"
trap 'rm -rf -- "$work"' EXIT

# Splits the sources on standard input into $2 units of about equal size, for the optimisation level $1. Their order is
# kept, because neighbouring files include the same headers.
write_units() {
    sed "s|^|$rocks/rocksdb/|" | tr '\n' '\0' | xargs -0 stat -c '%s %n' |
        awk -v level="$1" -v units="$2" -v work="$work" '
            { size[NR] = $1; name[NR] = substr($0, index($0, " ") + 1); total += $1 }
            END {
                for (i = 1; i <= NR; i++) {
                    unit = int(done * units / total); done += size[i]
                    printf "#include \"%s\"\n", name[i] > (work "/" level "-" unit ".cc")
                }
            }'
}

# The crate supplies its own build_version.cc, next to the sources.
tr -d '\r' <"$rocks/rocksdb_lib_sources.txt" | sed 's/^[[:space:]]*//; s/[[:space:]]*$//' |
    grep -vxE 'util/build_version\.cc|' >"$work/sources"
grep -vE "$rarely_used" "$work/sources" | write_units O2 "$optimised_units"
grep -E "$rarely_used" "$work/sources" | write_units O0 "$plain_units"
printf '#include "%s"\n' "$rocks/build_version.cc" >>"$work/O0-0.cc"

units=$((optimised_units + plain_units))
log "compiling $(wc -l <"$work/sources") files in $units units, $jobs at a time; this takes minutes, once per machine"
began=$SECONDS
compiled=0
cd -- "$work"
# shellcheck disable=SC2016 # the inner shell expands these
compile_one='unit=$1; shift; "$@" "-${unit%%-*}" -c "$unit" && echo'
printf '%s\n' O2-*.cc O0-*.cc | xargs -P "$jobs" -I{} sh -c "$compile_one" sh {} "$cxx" "${flags[@]}" |
    while read -r; do log "$((++compiled)) of $units units after $((SECONDS - began)) s"; done ||
    die "compiling failed; cargo build works without the archive, but takes about 15 minutes more"
# The linker keeps the first copy of each template, so the optimised units come first.
"$cxx" -r -nostdlib -o rocksdb.o O2-*.o O0-*.o
ar crsD librocksdb.a rocksdb.o
rm -f -- ./*.o ./*.cc
mv -T -- "$work" "$dir"
trap - EXIT
log "done in $((SECONDS - began)) s: $dir"
configure_cargo

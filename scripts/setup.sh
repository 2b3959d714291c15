#!/usr/bin/env bash
# Installs the packages that ShardForge needs and that are missing on this machine. Requires Debian 12 or
# newer with git and Rust 1.100 or newer.
#
#     scripts/setup.sh [--yes] [--for sim|server|test]...
#
#     sim      for cargo test -p sim-tests, and all crates except for the server
#     server   for building the server and connecting to it; also compiles RocksDB, once per machine
#     test     for everything that scripts/test.sh runs (default)
#
# Lists the missing packages and asks before it installs them. It does not ask with --yes, with CI=true, or if
# standard input is not a terminal. Installed programs are not changed. If nothing is missing, the script needs
# no root permissions.

set -euo pipefail

log() { printf 'setup: %s\n' "$*" >&2; }
die() { log "$*"; exit 1; }
usage() { sed -n '2,13s/^# \{0,1\}//p' "${BASH_SOURCE[0]}"; }

yes=no
[[ -n ${CI:-} && ${CI:-} != false || ! -t 0 ]] && yes=yes
groups=" "
while [[ $# -gt 0 ]]; do
    case $1 in
        --yes | -y) yes=yes ;;
        --for)
            [[ ${2:-} =~ ^(sim|server|test)$ ]] || { usage >&2; exit 2; }
            groups+="$2 "
            shift
            ;;
        --help | -h) usage; exit 0 ;;
        *) usage >&2; exit 2 ;;
    esac
    shift
done
[[ $groups != " " ]] || groups=" test "
[[ $groups == *" test "* ]] && groups+="server "
[[ $groups == *" server "* ]] && groups+="sim "

# Each check succeeds if the program or file exists.
has() { command -v "$1" >/dev/null 2>&1; }
has_libc_headers() { printf '#include <stdlib.h>\n' | cc -E - >/dev/null 2>&1; }
has_libclang() {
    # bindgen needs the library and clang's own C headers.
    compgen -G "/usr/lib/llvm-*/lib/libclang*.so*" >/dev/null &&
        compgen -G "/usr/lib/llvm-*/lib/clang/*/include/stddef.h" >/dev/null
}
has_module() { /usr/bin/python3 -c "import $1" 2>/dev/null; }
has_libpython() { compgen -G "/usr/lib/*/libpython3*.so.1.0" >/dev/null; }
has_postgres() { compgen -G "/usr/lib/postgresql/*/bin/postgres" >/dev/null; }
has_pgbench() { has pgbench || compgen -G "/usr/lib/postgresql/*/bin/pgbench" >/dev/null; }

# group|check|package|reason
needs="
sim|has cc|gcc|links every Rust program, and compiles ring's assembly
sim|has_libc_headers|libc6-dev|the headers of the C library
server|has g++|g++|compiles RocksDB, and libFuzzer for the fuzz targets
server|has ar|binutils|archives RocksDB; nm checks the server's symbols
server|has make|make|builds jemalloc, the server's allocator
server|has_libclang|libclang-dev|bindgen needs it to read RocksDB's C header
server|has psql|postgresql-client|psql, to connect to a node
test|has_postgres|postgresql-15|PostgreSQL, for comparison in the benchmarks
test|has_pgbench|postgresql-15|pgbench runs against a node in the end-to-end tests
test|has bzip2|bzip2|unpacks the regression files of PostgreSQL
test|has sysbench|sysbench|sysbench runs against a node in the end-to-end tests
test|has strace|strace|records which threads of a node use files
test|has valgrind|valgrind|counts the instructions of typical operations
test|has ip|iproute2|network namespaces for partitions of real processes
test|has unshare|util-linux|private mounts for tests with full and failing disks
test|has pgrep|procps|finds the processes that a test has started
test|has python3|python3|runs drivers of the end-to-end scripts
test|has_module ensurepip|python3-venv|installs pyarrow and aioquic, clients of the bulk protocol and of the peer port
test|has_module pip|python3-pip|installs the messages of OpenTelemetry for the test of traces
test|has_libpython|libpython3-dev|the collector of that test is linked with this library
test|has openssl|openssl|checks the certificates of nodes
test|has chromium|chromium|shows the web console to its tests
test|has curl|curl|calls the HTTP API
test|has /usr/sbin/haproxy|haproxy|the load balancer in the test of planned restarts
test|has jq|jq|reads JSON in the commands of the guides
test|has_module grpc|python3-grpcio|a client of the API
test|has_module google.protobuf|python3-protobuf|a client of the API
test|has_module msgpack|python3-msgpack|a client of the API
test|has_module lz4|python3-lz4|a client of the API
"

missing=()
while IFS='|' read -r group check package reason; do
    [[ -n $group && $groups == *" $group "* ]] || continue
    $check && continue
    [[ ${#missing[@]} -gt 0 ]] || log "missing on this machine:"
    printf '    %-20s %s\n' "$package" "$reason" >&2
    [[ " ${missing[*]-} " == *" $package "* ]] || missing+=("$package")
done <<<"$needs"

if [[ ${#missing[@]} -gt 0 ]]; then
    has apt-get || die "apt-get not found: install these packages with your package manager and run this script again"
    as_root=()
    if [[ $(id -u) -ne 0 ]]; then
        has sudo || die "sudo not found: install these packages as root and run this script again"
        as_root=(sudo)
    fi
    if [[ $yes == no ]]; then
        read -r -p "setup: install ${missing[*]} with apt-get? [Y/n] " answer
        [[ ${answer:-y} =~ ^[Yy] ]] || die "nothing installed"
    fi
    install() {
        "${as_root[@]}" env DEBIAN_FRONTEND=noninteractive \
            apt-get install -q -y --no-install-recommends "$@" >&2 ||
            die "apt-get could not install $*"
    }
    "${as_root[@]}" apt-get update -q >&2 || log "apt-get update failed: using the existing package lists"
    if [[ " ${missing[*]} " == *" postgresql-15 "* ]]; then
        # Each Debian release has one version of PostgreSQL. Benchmark results name the version used.
        if ! apt-cache show postgresql-15 >/dev/null 2>&1; then
            log "this Debian release has no postgresql-15: installing its own version"
            missing=("${missing[@]/#postgresql-15/postgresql}")
        fi
        # The package would start a server on port 5432, which is also a node's default port. The tests start their
        # own servers, so prevent that if PostgreSQL was not installed before.
        if ! dpkg-query -W postgresql-common >/dev/null 2>&1; then
            install postgresql-common
            "${as_root[@]}" sed -i 's/^#\?create_main_cluster.*/create_main_cluster = false/' \
                /etc/postgresql-common/createcluster.conf
            log "set create_main_cluster = false in createcluster.conf, so that port 5432 stays free"
        fi
    fi
    install "${missing[@]}"
    hash -r
fi

# Rust may come from rustup or from the distribution. Only check its version.
has cargo || die "cargo not found: install Rust 1.100 or newer (https://rustup.rs)"
version=$(rustc --version | cut -d' ' -f2)
[[ $(printf '1.100.0\n%s\n' "${version%%-*}" | sort -V | head -n 1) == 1.100.0 ]] ||
    die "Rust $version is too old: install 1.100 or newer (rustup update stable)"

if [[ $groups == *" server "* ]]; then
    "$(dirname -- "${BASH_SOURCE[0]}")/rocksdb-archive.sh" || log "continuing without the RocksDB archive"
fi

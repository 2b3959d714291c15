#!/usr/bin/env bash
# Tests the results of packaging/build.sh. Needs root, and installs its tools. See docs/operations/packages.md.
#
#     packaging/test.sh [--packages DIR] [PART...]
#
#     parts: tar deb unit image compose kubernetes monitoring (default: all)
#     compose and kubernetes get their tools from conda-forge, and so need micromamba.

set -euo pipefail
packaging=$(cd -- "$(dirname -- "${BASH_SOURCE[0]}")" && pwd)
source "$packaging/../scripts/env.sh"
die() { echo "test.sh: $*" >&2; exit 1; }

packages=$CARGO_TARGET_DIR/packages
if [[ ${1:-} == --packages ]]; then
    packages=$(realpath -m -- "${2:?--packages needs a folder}")
    shift 2
fi
all=(tar deb unit image compose kubernetes monitoring)
[[ $# -gt 0 ]] || set -- "${all[@]}"
for part; do
    [[ " ${all[*]} " == *" $part "* ]] || { sed -n '2,7s/^# \{0,1\}//p' "${BASH_SOURCE[0]}" >&2; exit 2; }
done
[[ $(id -u) -eq 0 ]] || die "run this as root: the tests use namespaces and chroot"
[[ -f $packages/SHA256SUMS ]] || die "$packages has no packages: run packaging/build.sh"

tools=$cache/packaging
mkdir -p "$tools"
missing=()
command -v psql >/dev/null || missing+=(postgresql-client)
for package in debootstrap lintian buildah iproute2 strace python3-yaml; do
    [[ $(dpkg-query -W -f '${db:Status-Status}' "$package" 2>/dev/null) == installed ]] || missing+=("$package")
done
if [[ ${#missing[@]} -gt 0 ]]; then
    apt-get update -q
    DEBIAN_FRONTEND=noninteractive apt-get install -q -y --no-install-recommends "${missing[@]}"
fi
if [[ ! -d $tools/root && " $* " =~ \ (deb|unit|image|compose|kubernetes)\  ]]; then
    rm -rf "$tools/root.new"
    debootstrap --variant=minbase --include=systemd,postgresql-client "$(source /etc/os-release && echo "$VERSION_CODENAME")" "$tools/root.new"
    mv "$tools/root.new" "$tools/root"
fi
if [[ ! -d $tools/conda && " $* " =~ \ (compose|kubernetes)\  ]]; then
    command -v micromamba >/dev/null || die "compose and kubernetes need micromamba: install it, or name other parts"
    micromamba create -y -p "$tools/conda" -c conda-forge docker-compose kubernetes-server kubernetes-client etcd
fi
if [[ ! -d $tools/prometheus && " $* " == *" monitoring "* ]]; then
    # Installing the package would start a server.
    (cd "$tools" && apt-get download prometheus && dpkg-deb -x prometheus_*.deb prometheus && rm prometheus_*.deb)
fi

work=$(mktemp -d)
trap 'rm -rf -- "$work"' EXIT
for part; do
    mkdir -p "$work/$part"
    # All processes, mounts and interfaces of a part end with its namespaces.
    unshare --net --mount --pid --fork --kill-child --mount-proc \
        /usr/bin/python3 -B "$packaging/tests/run.py" "$part" "$packages" "$tools" "$work/$part" || die "$part has failed"
    echo "test.sh: $part has passed"
done

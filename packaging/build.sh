#!/usr/bin/env bash
# Builds the tar file, the Debian package and the context of the container image. See docs/operations/packages.md.
#
#     packaging/build.sh [--binary FILE] [--out DIR]
#
#     --binary   a program for this machine (default: build it with cargo)
#     --out      the folder for the results (default: target/packages)

set -euo pipefail
umask 022
packaging=$(cd -- "$(dirname -- "${BASH_SOURCE[0]}")" && pwd)
source "$packaging/../scripts/env.sh"

usage() { sed -n '2,7s/^# \{0,1\}//p' "${BASH_SOURCE[0]}"; }
die() { echo "build.sh: $*" >&2; exit 1; }

binary=
out=$CARGO_TARGET_DIR/packages
while [[ $# -gt 0 ]]; do
    case $1 in
        --binary) binary=${2:?--binary needs a file}; shift ;;
        --out) out=${2:?--out needs a folder}; shift ;;
        --help | -h) usage; exit 0 ;;
        *) usage >&2; exit 2 ;;
    esac
    shift
done
command -v strip dpkg-shlibdeps | [[ $(wc -l) -eq 2 ]] || die "tools are missing: run apt-get install dpkg-dev"

if [[ -z $binary ]]; then
    "$root/scripts/setup.sh" --for server
    (cd -- "$root" && cargo build --release --locked --bin shardforge)
    binary=$CARGO_TARGET_DIR/release/shardforge
fi
binary=$(realpath -m -- "$binary")
[[ $("$binary" --version 2>/dev/null) =~ ^shardforge\ ([0-9][^ ]*)$ ]] || die "$binary is no shardforge for this machine"
version=${BASH_REMATCH[1]}
# The files get the time of the commit, so that the same program gives the same packages.
export SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git -C "$root" log -1 --format=%ct 2>/dev/null || date +%s)}

mkdir -p -- "$out"
out=$(realpath -- "$out")
work=$(mktemp -d)
trap 'rm -rf -- "$work"' EXIT

# The files that the tar file has below its folder, and the Debian package below /usr.
stage() {
    local to=$1 shell file
    mkdir -p "$to/bin" "$to/share/man/man1" "$to/share/shardforge"
    strip --remove-section=.comment -o "$to/bin/shardforge" "$binary"
    chmod 755 "$to/bin/shardforge"
    "$binary" man "$to/share/man/man1" >/dev/null
    gzip -9n "$to"/share/man/man1/*
    while read -r shell file; do
        "$binary" completions "$shell" | install -D -m 644 /dev/stdin "$to/share/$file"
    done <<<"bash bash-completion/completions/shardforge
             zsh zsh/vendor-completions/_shardforge
             fish fish/vendor_completions.d/shardforge.fish"
    install -m 644 "$packaging"/monitoring/{alerts.yml,dashboard.json} "$to/share/shardforge"
    "$packaging/licences.py" | gzip -9n | install -D -m 644 /dev/stdin "$to/share/doc/shardforge/libraries.txt.gz"
}

build_tar() {
    local name=shardforge-$version-linux-$(uname -m)
    cp -al "$work/usr" "$work/$name"
    install -D -m 644 -t "$work/$name/share/doc/shardforge" "$root"/LICENSE-{APACHE,MIT}
    tar -C "$work" --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" -czf "$out/$name.tar.gz" "$name"
    results+=("$name.tar.gz")
}

build_deb() {
    local tree=$work/deb from=$packaging/debian architecture depends maintainer name
    architecture=$(dpkg --print-architecture)
    name=shardforge_${version}_$architecture.deb
    mkdir -p "$tree/DEBIAN" "$work/debian"
    cp -al "$work/usr" "$tree/usr"
    install -D -m 644 -t "$tree/lib/systemd/system" "$from/shardforge.service"
    install -D -m 644 -t "$tree/etc/shardforge" "$from/config.toml"
    install -D -m 644 -t "$tree/usr/share/doc/shardforge" "$from/copyright"
    install -m 755 -t "$tree/DEBIAN" "$from"/{postinst,prerm,postrm}
    echo /etc/shardforge/config.toml >"$tree/DEBIAN/conffiles"
    maintainer=$(sed -n 's/^Maintainer: //p' "$from/control")
    printf 'shardforge (%s) unstable; urgency=medium\n\n  * See CHANGELOG.md of the source.\n\n -- %s  %s\n' \
        "$version" "$maintainer" "$(date -uRd "@$SOURCE_DATE_EPOCH")" | gzip -9n >"$tree/usr/share/doc/shardforge/changelog.gz"
    # dpkg-shlibdeps runs only beside a file debian/control.
    echo 'Source: shardforge' >"$work/debian/control"
    depends=$(cd "$work" && dpkg-shlibdeps -O deb/usr/bin/shardforge)
    sed -e "s/@VERSION@/$version/; s/@ARCHITECTURE@/$architecture/; s/@LIBRARIES@/${depends#*=}/" \
        -e "s/@SIZE@/$(du -sk --apparent-size "$tree" | cut -f1)/" "$from/control" >"$tree/DEBIAN/control"
    (cd "$tree" && find lib usr -type f | LC_ALL=C sort | xargs md5sum >DEBIAN/md5sums)
    dpkg-deb --root-owner-group --build "$tree" "$out/$name" >/dev/null
    results+=("$name")
}

results=()
stage "$work/usr"
build_tar
build_deb
install -D -t "$out/image" "$work/usr/bin/shardforge"
install -m 644 -t "$out/image" "$packaging/Dockerfile" "$root"/LICENSE-{APACHE,MIT} "$work/usr/share/doc/shardforge/libraries.txt.gz"
cd "$out"
sha256sum "${results[@]}" >SHA256SUMS
du -h "${results[@]/#/$out/}" "$out/image"
echo "To build the image: docker build -t shardforge:$version $out/image"

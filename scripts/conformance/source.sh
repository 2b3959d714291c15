#!/usr/bin/env bash
# Prints the folder with the tests of Debian's source package postgresql-15. The first call downloads it.
set -euo pipefail

folder=${XDG_CACHE_HOME:-$HOME/.cache}/shardforge/postgresql-15
if [[ ! -d $folder ]]; then
    work=$(mktemp -d)
    trap 'rm -rf "$work"' EXIT
    chmod 755 "$work"
    cd "$work"
    mkdir -p lists/partial sources tests "${folder%/*}"
    # Debian 12 has PostgreSQL 15. The lists of the system stay as they are.
    echo "deb-src [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] ${DEBIAN_MIRROR:-http://deb.debian.org/debian} bookworm main" >sources/source.list
    apt=(apt-get -qq -o "Dir::State::Lists=$work/lists" -o "Dir::Cache=$work" -o Dir::Etc::SourceList=/dev/null -o "Dir::Etc::SourceParts=$work/sources")
    "${apt[@]}" update >&2
    "${apt[@]}" source --download-only postgresql-15 >&2
    tar xf postgresql-15_*.orig.tar.bz2 -C tests --strip-components 1 --wildcards '*/src/test/regress' '*/src/test/isolation' '*/contrib'
    mv tests "$folder"
fi
echo "$folder"

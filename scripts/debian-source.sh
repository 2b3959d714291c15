#!/usr/bin/env bash
# Unpacks parts of a source package of Debian 12 into a folder, unless that exists. The lists of the system stay as they are.
#
#   scripts/debian-source.sh PACKAGE FOLDER PATTERN...
set -euo pipefail

folder=$(realpath -m "$2")
[[ ! -d $folder ]] || exit 0
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
chmod 755 "$work"
cd "$work"
mkdir -p lists/partial sources parts "${folder%/*}"
echo "deb-src [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] ${DEBIAN_MIRROR:-http://deb.debian.org/debian} bookworm main" >sources/source.list
apt=(apt-get -qq -o "Dir::State::Lists=$work/lists" -o "Dir::Cache=$work" -o Dir::Etc::SourceList=/dev/null -o "Dir::Etc::SourceParts=$work/sources")
"${apt[@]}" update >&2
"${apt[@]}" source --download-only "$1" >&2
archives=("$1"_*.orig.tar.*)
tar xf "${archives[0]}" -C parts --strip-components 1 --wildcards "${@:3}"
mv parts "$folder"

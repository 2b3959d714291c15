#!/usr/bin/env bash
# Prints the folder with the tests of Debian's source package postgresql-15. The first call downloads it.
set -euo pipefail

folder=${XDG_CACHE_HOME:-$HOME/.cache}/shardforge/postgresql-15
"$(dirname "${BASH_SOURCE[0]}")/../debian-source.sh" postgresql-15 "$folder" '*/src/test/regress' '*/src/test/isolation' '*/contrib'
echo "$folder"

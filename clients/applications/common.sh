# Functions for the scripts of this folder. A script starts in an empty directory and has an empty database.
# run.sh sets `packages` to the directory of the application below the cache.

# Installs packages and adds their programs to PATH. Installs again only if the arguments change.
#
#   install_from pypi|npm PACKAGE...
install_from() {
    if [[ ! -f $packages/installed || $(<"$packages/installed") != "$*" ]]; then
        rm -rf "$packages"
        mkdir -p "$packages"
        case $1 in
            pypi)
                if command -v uv >/dev/null; then
                    uv venv --quiet --python "${PYTHON:-python3}" "$packages"
                    uv pip install --quiet --python "$packages" "${@:2}"
                else
                    "${PYTHON:-python3}" -m venv "$packages"
                    "$packages/bin/pip" install --quiet --disable-pip-version-check --no-compile "${@:2}"
                fi
                ;;
            npm) npm install --loglevel error --ignore-scripts --no-audit --engine-strict --prefix "$packages" "${@:2}" ;;
        esac
        echo "$*" >"$packages/installed"
    fi
    [[ $1 != npm ]] || ln -s "$packages/node_modules" .
    PATH=$packages/bin:$PATH
    # Python compiles a module at its first use and stores the result in the cache.
    unset PYTHONDONTWRITEBYTECODE
}

# Fails and names the Debian packages if a program or a file is missing.
#
#   needs PROGRAM|FILE PACKAGE...
needs() {
    [[ -e $1 ]] || command -v "$1" >/dev/null || { echo "$1 is missing. Debian has it in: ${*:2}"; return 1; }
}

sql() { psql -X -q -At -v ON_ERROR_STOP=1 "$@"; }

# Fails unless the standard input consists of the given lines.
is() { diff -u --label expected --label actual <(printf '%s\n' "$@") -; }

# Fails unless each pattern matches a line of the standard input.
has() {
    local text pattern
    text=$(cat)
    for pattern in "$@"; do
        grep -Eq -- "$pattern" <<<"$text" || { printf '%s\nNo line matches: %s\n' "$text" "$pattern"; return 1; }
    done
}

http_port=${HTTP_PORT:-18055}
http() { curl -gsS --fail-with-body --max-time 120 "http://127.0.0.1:$http_port/$1" "${@:2}"; }

# Starts a server and waits until a path answers. The server writes to server.log and ends with the script.
#
#   serve PATH COMMAND...
serve() {
    "${@:2}" >server.log 2>&1 &
    server=$!
    trap 'kill "$server" 2>/dev/null && wait "$server" || true' EXIT
    local deadline=$((SECONDS + 300))
    until http "$1" &>/dev/null; do
        kill -0 "$server" 2>/dev/null && ((SECONDS < deadline)) || { cat server.log; return 1; }
        sleep 1
    done
}

# Fails if a line of server.log matches the pattern.
log_lacks() { ! grep -E -A 100 -- "$1" server.log; }

# Prints a part of the JSON on the standard input, such as '["id"]'.
field() { python -c "import json, sys; print(json.load(sys.stdin)$1)"; }

# shellcheck shell=bash
# Sourced by tools/check and tools/test: installs the Debian packages that building and testing need.

as_root() {
    if [ "$(id -u)" -eq 0 ]; then "$@"; else sudo "$@"; fi
}

can_install() {
    command -v apt-get >/dev/null && { [ "$(id -u)" -eq 0 ] || { command -v sudo >/dev/null && sudo true; }; }
}

has_prometheus() {
    [ -x target/prometheus/usr/bin/promtool ] || { command -v prometheus && command -v promtool; } >/dev/null
}

# Unpacks Debian's prometheus and promtool in target/prometheus if they are missing. The tests look there first. To
# install the package would start a service, which listens on all addresses.
unpack_prometheus() {
    local folder=target/prometheus packages=(prometheus) archive
    if has_prometheus; then return; fi
    echo "$0: unpacking prometheus in $folder"
    # With its own lists of packages, apt needs no root.
    local lists=(-o "Dir::State::Lists=$PWD/$folder/lists" -o "Dir::Cache=$PWD/$folder/lists/cache"
        -o "APT::Sandbox::User=$(id -un)")
    mkdir -p "$folder"/lists/{partial,cache}
    apt-get "${lists[@]}" update -qq
    # From Debian 13 on, promtool has its own package.
    if apt-cache "${lists[@]}" show promtool 2>/dev/null | grep '^Package: promtool$' >/dev/null; then packages+=(promtool); fi
    (cd "$folder" && apt-get "${lists[@]}" download -qq "${packages[@]}")
    rm -r "$folder/lists"
    for archive in "$folder"/*.deb; do
        dpkg-deb --extract "$archive" "$folder"
        rm "$archive"
    done
}

# Installs Redis 8.8 and Valkey 9.1 from conda-forge in target/peers, where the tests look for them. Without micromamba,
# or if the installation fails, the tests that need them say SKIPPED.
install_peers() {
    local peer folder
    command -v micromamba >/dev/null || return 0
    for peer in redis8:redis-server=8.8 valkey9:valkey-server=9.1; do
        folder=$PWD/target/peers/${peer%%:*}
        [ ! -x "$folder/bin/redis-server" ] || continue
        echo "$0: installing ${peer#*:} in $folder"
        micromamba create --quiet --yes --prefix "$folder" --channel conda-forge "${peer#*:}" >/dev/null ||
            echo "$0: micromamba cannot install ${peer#*:}: the tests beside it are left out" >&2
    done
}

# Installs the packages that are named, and a C compiler, openssl and Python's venv if they are missing.
install_packages() {
    local missing=("$@")
    command -v cc >/dev/null || missing+=(build-essential)
    command -v openssl >/dev/null || missing+=(openssl)
    python3 -c 'import ensurepip, venv' 2>/dev/null || missing+=(python3-venv)
    if [ ${#missing[@]} -gt 0 ]; then
        if ! can_install; then
            echo "$0: without apt-get and root or sudo, install these yourself (Debian's names): ${missing[*]}" >&2
            exit 1
        fi
        echo "$0: installing ${missing[*]}"
        as_root apt-get update -q
        # The service that redis-server's package may start keeps to port 6379, which no test uses.
        as_root env DEBIAN_FRONTEND=noninteractive apt-get install -q -y --no-install-recommends "${missing[@]}"
    fi
    if ! command -v cargo >/dev/null; then
        echo "$0: cargo is not installed; see https://rustup.rs" >&2
        exit 1
    fi
}

# Installs the servers and client libraries that the black-box tests use, below the checkout.
install_peers_and_clients() {
    install_peers
    if [ -z "${SLOTCORE_PYTHON:-}" ] && ! .venv/bin/python -c 'import redis, cachelib, django_redis, rq' 2>/dev/null; then
        python3 -m venv .venv
        .venv/bin/pip install --quiet --disable-pip-version-check redis cachelib django-redis rq
    fi
    if ! command -v node >/dev/null || ! command -v npm >/dev/null; then
        echo "tools/test: node or npm is not installed: the test of ioredis is left out" >&2
    elif ! [ -d target/ioredis/node_modules/ioredis ]; then
        # Version 6 needs node 20.
        npm install --prefix target/ioredis --engine-strict --no-save --no-package-lock --ignore-scripts --no-audit --no-fund --loglevel error ioredis@6 ||
            echo "tools/test: ioredis cannot be installed: its test is left out" >&2
    fi
    install_search_clients
}

# Installs node-redis, and builds the program with go-redis. A test is left out if that fails.
install_search_clients() {
    if command -v npm >/dev/null && ! [ -d target/node-redis/node_modules ]; then
        npm install --prefix target/node-redis --engine-strict --no-save --no-package-lock --ignore-scripts --no-audit --no-fund --loglevel error redis@6 ||
            rm -rf target/node-redis
    fi
    if command -v go >/dev/null; then
        # The copy keeps go.sum out of the checkout.
        mkdir -p target/go-redis
        cp tests/clients/search_go_redis/* target/go-redis
        timeout 300 go -C target/go-redis build -mod=mod -o search || rm -rf target/go-redis
    fi
}

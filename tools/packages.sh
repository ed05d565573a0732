# shellcheck shell=bash
# Sourced by tools/check and tools/test: installs the Debian packages that building and testing need.

as_root() {
    if [ "$(id -u)" -eq 0 ]; then "$@"; else sudo "$@"; fi
}

# Installs the packages that are named, and a C compiler, openssl and Python's venv if they are missing.
install_packages() {
    local missing=("$@")
    command -v cc >/dev/null || missing+=(build-essential)
    command -v openssl >/dev/null || missing+=(openssl)
    python3 -c 'import ensurepip, venv' 2>/dev/null || missing+=(python3-venv)
    if [ ${#missing[@]} -gt 0 ]; then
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

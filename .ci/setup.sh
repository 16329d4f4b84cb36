# shellcheck shell=bash
# Install what the jobs need, on Debian 12 as root. A failed installation fails the job.

export DEBIAN_FRONTEND=noninteractive
# Container images set these, but users do not.
unset PYTHONDONTWRITEBYTECODE PYTHONUNBUFFERED
# Debian's Python is the one that devices run. The tests' .venv follows .python-version instead.
export PYTHON=${PYTHON:-/usr/bin/python3.11}

has() { command -v "$1" >/dev/null; }
need_root() { [ "$(id -u)" = 0 ] || could_not_run "$1 needs root"; }
apt_update() { apt-get update -qq; }

# Unlike make, this preserves the target's exit code.
target() { "$PYTHON" bootstrap.py "$@"; }

# apt_install PACKAGE...: install missing packages, then stop their services; tests start their own.
apt_install() {
    local package missing=()
    has apt-get || could_not_run "installing $* needs Debian"
    for package; do
        [ "$(dpkg-query -W -f '${db:Status-Status}' "$package" 2>/dev/null)" = installed ] ||
            missing+=("$package")
    done
    [ ${#missing[@]} -gt 0 ] || return 0
    need_root "installing ${missing[*]}"
    once apt_update
    echo "installing ${missing[*]}"
    apt-get install -y -qq --no-install-recommends "${missing[@]}" </dev/null >"$SCRATCH/apt.log" ||
        { tail -n 40 "$SCRATCH/apt.log" && exit 1; }
    for package in "${missing[@]}"; do
        service "${package%-openssl}" stop >/dev/null 2>&1 || true
        [ "$package" != ejabberd ] || stop_epmd
    done
}

# ejabberd's scripts leave Erlang's port mapper listening on all interfaces, as the new user.
stop_epmd() { pgrep --euid ejabberd --exact epmd | xargs --no-run-if-empty kill || true; }

need_micromamba() { has micromamba || could_not_run "micromamba is not on PATH"; }

# find_python VERSION: print the path of that Python, installing it from conda-forge if it is missing.
# Tests run it as ordinary users, so a shim is resolved, and conda's copy goes to /opt.
find_python() {
    local prefix=/opt/roost-ci/python$1
    "python$1" -c 'import os, sys; print(os.path.realpath(sys.executable))' 2>/dev/null && return
    if [ ! -x "$prefix/bin/python" ]; then
        need_root "installing Python $1"
        need_micromamba
        micromamba create --yes --quiet --prefix "$prefix" \
            --override-channels --channel conda-forge "python=$1" >&2 || exit
    fi
    echo "$prefix/bin/python"
}

setup_python() {
    local python version
    apt_install ca-certificates git make python3.11-venv
    version=$(cat .python-version)
    [ ! -x ".venv/bin/python$version" ] || return 0
    [ ! -x .venv/bin/python ] || could_not_run "delete .venv, because the tests need Python $version"
    python=$(find_python "$version")
    "$python" -m venv .venv
}

# Debian 12's Node is too old to build the web pages.
has_recent_node() { has npm && printf 'v26\n%s\n' "$(node --version)" | sort --version-sort -C; }

install_servers() {
    apt_install bubblewrap chromium chromium-driver curl docker-registry ejabberd gcc haproxy \
        iproute2 ivy libc6-dev mosquitto mosquitto-clients nginx pgbouncer postgresql procps \
        prometheus squid-openssl systemd webkit2gtk-driver xvfb zbar-tools
    "$PYTHON" examples/edge-fog-cloud/local_kafka.py
}

install_test_dependencies() {
    need_micromamba
    setup_python
    install_servers &
    local apt=$!
    target frameworks --quiet
    target servers seaweedfs kubernetes-helm
    wait "$apt"
    if ! has_recent_node; then
        target servers nodejs=26
        mkdir "$SCRATCH/bin"
        ln -s "$PWD"/.venv/servers/bin/{node,npm,npx} "$SCRATCH/bin"
    fi
}

setup_tests() {
    once install_test_dependencies
    PATH=$SCRATCH/bin:$PATH
}

# test_part PART [OPTION...]: run one part of the suite; see tests/support/parts.py.
test_part() {
    setup_tests
    target test-all --no-skips --slowest-files=60 --part "$@"
}

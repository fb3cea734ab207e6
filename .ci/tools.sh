# shellcheck shell=bash
# Installs the tools that the steps of `.ci/run` need, most of them below `target/`.

# Says what is not checked, and why.
skip() {
    echo "$1"
    [[ -z ${FAIL_ON_SKIP-} ]] || exit 1
}

# Installs packages from PyPI, for the interpreter `target/pypi/bin/python`.
pip_install() {
    [[ -x target/pypi/bin/pip ]] || python3 -m venv target/pypi || return
    target/pypi/bin/pip -q --disable-pip-version-check install "$@"
}

# Puts the program $1 on the PATH, from PyPI if it is missing.
from_pypi() {
    PATH=$PATH:$PWD/target/pypi/bin
    command -v "$1" >/dev/null || pip_install "$1"
}

# The same from conda-forge, whose package is $2 if that is given.
from_conda() {
    local package=${2-$1}
    PATH=$PATH:$PWD/target/conda/$package/bin
    command -v "$1" >/dev/null && return
    command -v micromamba >/dev/null &&
        micromamba create -y -q -p "$PWD/target/conda/$package" -c conda-forge "$package" >/dev/null
}

# The same from Debian, as root.
from_debian() {
    command -v "$1" >/dev/null && return
    ((EUID == 0)) && command -v apt-get >/dev/null &&
        apt-get -qq update && apt-get -qq install -y "$1" >/dev/null
}

# programs/tests/hosts needs network namespaces and packet filters.
install_tools() {
    command -v ip >/dev/null && command -v ss >/dev/null && command -v nft >/dev/null && return
    ((EUID == 0)) && command -v apt-get >/dev/null || return
    apt-get -qq update && apt-get -qq install -y iproute2 nftables >/dev/null
}

# Puts Debian's nginx with its stream module on the PATH. Installed, it would start a service.
install_nginx() {
    PATH=$PWD/target/nginx/usr/sbin:$PATH
    [[ -x target/nginx/usr/sbin/nginx ]] && return
    command -v apt-get >/dev/null || return
    ((EUID != 0)) || apt-get -qq update || return
    (
        mkdir -p target/nginx && cd target/nginx &&
            apt-get -qq -o APT::Sandbox::User=root download nginx libnginx-mod-stream &&
            dpkg-deb --extract libnginx-mod-stream_*.deb . && dpkg-deb --extract nginx_*.deb .
    )
}

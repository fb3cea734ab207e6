# shellcheck shell=bash
# Installs the tools that the steps of `.ci/run` need, most of them below `target/`.

# Says what is not checked, and why.
skip() {
    echo "$1"
    [[ -z ${FAIL_ON_SKIP-} ]] || exit 1
}

# Installs packages from PyPI, for the interpreter `target/pypi/bin/python`. PYTHON_PINS names
# other constraints than the usual ones.
pip_install() {
    [[ -x target/pypi/bin/pip ]] || python3 -m venv target/pypi || return
    target/pypi/bin/pip -q --disable-pip-version-check install \
        --constraint "${PYTHON_PINS-python/constraints.txt}" "$@"
}

# Whether the machine has the program $1. A copy below `target/` may be older than its pin.
is_installed() {
    local found
    found=$(command -v "$1") && [[ $found != "$PWD"/target/* ]]
}

# Puts the program $1 on the PATH, from PyPI if it is missing.
from_pypi() {
    PATH=$PATH:$PWD/target/pypi/bin
    is_installed "$1" || pip_install "$1"
}

# The same from conda-forge, whose package is $2 if that is given. A pinned version comes before the
# machine's. CONDA_PINS names another file with the versions of linters.
from_conda() {
    local package=${2-$1} prefix pinned
    pinned=$(grep "^$package=" "${CONDA_PINS-.ci/conda-pins.txt}") || pinned=$package
    prefix=$PWD/target/conda/${pinned/=/-}
    if [[ $pinned == "$package" ]]; then
        PATH=$PATH:$prefix/bin
        command -v "$1" >/dev/null && return
    else
        PATH=$prefix/bin:$PATH
    fi
    if ! [[ -x $prefix/bin/$1 ]] && command -v micromamba >/dev/null; then
        micromamba create -y -q -p "$prefix" -c conda-forge "$pinned" >/dev/null || true
    fi
    command -v "$1" >/dev/null
}

# The same from Debian, as root.
from_debian() {
    command -v "$1" >/dev/null && return
    ((EUID == 0)) && command -v apt-get >/dev/null &&
        apt-get -qq update && apt-get -qq install -y "${2-$1}" >/dev/null
}

# Installs the programs that tests call. programs/tests/hosts needs network namespaces and packet
# filters, and programs/tests/completion needs the shells.
install_tools() {
    from_debian ip iproute2 && from_debian ss iproute2 && from_debian nft nftables &&
        from_debian curl && from_debian jq && from_debian openssl && from_debian python3 &&
        from_debian zsh && from_debian fish && from_debian sudo &&
        { [[ -f /usr/share/bash-completion/bash_completion ]] || from_debian bash-completion; }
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

# The same for Prometheus's promtool.
install_promtool() {
    PATH=$PWD/target/prometheus/usr/bin:$PATH
    command -v promtool >/dev/null && return
    ((EUID == 0)) && command -v apt-get >/dev/null && apt-get -qq update || return
    # From Debian 13 on, it has a package of its own.
    local package=prometheus
    [[ $(LC_ALL=C apt-cache policy promtool) != *"Candidate: "[0-9]* ]] || package=promtool
    (
        mkdir -p target && cd target &&
            apt-get -qq -o APT::Sandbox::User=root download "$package" &&
            dpkg-deb --extract "$package"_*.deb prometheus && rm "$package"_*.deb
    ) && command -v promtool >/dev/null
}

# The same for HAProxy. The libraries that it needs are installed, as they start nothing.
install_haproxy() {
    PATH=$PWD/target/haproxy/usr/sbin:$PATH
    haproxy -v &>/dev/null && return
    ((EUID == 0)) && command -v apt-get >/dev/null && apt-get -qq update || return
    (
        rm -rf target/haproxy && mkdir -p target/haproxy && cd target/haproxy &&
            apt-get -qq -o APT::Sandbox::User=root download haproxy &&
            apt-get -qq satisfy -y "$(dpkg-deb --field haproxy_*.deb Depends)" >/dev/null &&
            dpkg-deb --extract haproxy_*.deb .
    )
}

#!/bin/sh
# Install the Debian packages and the virtual environment that the make targets need. Idempotent.
# If PATH has no Python of the version in .python-version, fetch the one that the packages ship, into that environment.
#
# Usage: ./setup.sh VENV_DIRECTORY [LEVEL]
#   sim        only the simulator's two Python libraries, for `make demo-sim`
#   runtime    only what the agent needs, for `make demo` and `make play`
#   guest      runtime, and User-Mode Linux, for `make demo` in an unprivileged container
#   docker     runtime, and Docker, for `make demo-compose`
#   quick      only what `make test` needs
#   build      the default: for the manual, and building packages and images
#   test       build, and what `make test` and `make test-system` need
#   release    build, and the emulator that checks the image of the other architecture
#   machines   release, and the emulators for `make test-machines` and `make test-compatibility`
#
# A level only adds packages, so levels can follow each other in any order.
# Without root it lists the missing Debian packages and continues; tests that need them are skipped.
set -euf
levels="sim|runtime|guest|docker|quick|build|test|release|machines"
venv=${1:?usage: ./setup.sh VENV_DIRECTORY [$levels]}
level=${2:-build}
version=$(cat .python-version)
interpreter=$venv/interpreter
lock=packaging/interpreter.lock

fail() {
    echo "setup: $*" >&2
    exit 1
}

# step TEXT COMMAND...: run a quiet command, printing a dot every second.
step() {
    printf 'setup: %s ' "$1"
    shift
    while sleep 1 && kill -0 $$ 2>/dev/null; do printf .; done &
    status=0
    "$@" >/dev/null || status=$?
    kill $!
    if [ $status = 0 ]; then echo " done"; else echo " failed"; fi
    return $status
}

# apt_get ARGUMENT...: run apt-get, and wait up to ten minutes while another apt holds a lock, as on a cloud machine that
# has just booted. DPkg::Lock::Timeout is not enough: it covers neither the package lists nor the download directory.
apt_get() {
    tries=0
    until errors=$(LC_ALL=C apt-get "$@" 2>&1 >/dev/null); do
        case $errors in
        *"Could not get lock"*) tries=$((tries + 1)) ;;
        *) tries=300 ;;
        esac
        [ $tries -lt 300 ] || { printf '\n%s\n' "$errors" >&2 && return 1; }
        [ $tries != 1 ] || printf '(waiting for another apt process to finish)' >&2
        sleep 2
    done
    [ -z "$errors" ] || printf '\n%s\n' "$errors" >&2
}

# is_installed PACKAGE
is_installed() {
    [ "$(dpkg-query --show --showformat='${db:Status-Status}' "$1" 2>/dev/null)" = installed ]
}

# Print a Python that can run packaging/fetch_interpreter.py.
system_python() {
    for candidate in /usr/bin/python3 python3; do
        "$candidate" -c 'import sys, venv; sys.exit(sys.version_info < (3, 11))' 2>/dev/null && echo "$candidate" && return
    done
    return 1
}

# make_fetcher DIRECTORY: create a virtual environment of the system's Python, with the library that the download needs.
make_fetcher() {
    "$system" -m venv --clear --without-pip "$1" || return
    if "$system" -c 'import ensurepip' 2>/dev/null; then
        "$1/bin/python" -m ensurepip || return
    else
        # Debian has pip in a separate package, which any user can unpack.
        (cd "$1" && set +f && apt-get download -qq python3-pip-whl && dpkg-deb --extract ./*.deb . &&
            bin/python -m zipfile --extract usr/share/python-wheels/pip-*.whl lib/python3*/site-packages) ||
            fail "$system has no pip; as root, run 'apt-get update && apt-get install python3-venv'"
    fi
    "$1/bin/python" -m pip install --quiet --disable-pip-version-check --no-compile -c constraints.txt py-rattler
}

# Replace $interpreter only once the new one is complete. Its copy of the lock tells later runs that it is current.
fetch_interpreter() {
    rm -rf "$interpreter.new"
    make_fetcher "$venv/fetcher" &&
        "$venv/fetcher/bin/python" -B packaging/fetch_interpreter.py --prefix="$(realpath "$interpreter")" "$interpreter.new" &&
        cp $lock "$interpreter.new" &&
        rm -rf "$interpreter" "$venv/fetcher" &&
        mv "$interpreter.new" "$interpreter"
}

# Each entry is PROGRAM:PACKAGE or PATH:PACKAGE.
agent="ip:iproute2 ping:iputils-ping nft:nftables"
build="clang:clang llvm-strip:llvm /usr/include/linux/bpf.h:linux-libc-dev /usr/include/bpf/bpf_helpers.h:libbpf-dev"
docker="dockerd:docker.io busybox:busybox-static iptables-nft:iptables"
quick="$docker docker-compose:docker-compose openssl:openssl sysctl:procps"
system="tcpdump:tcpdump dig:bind9-dnsutils musl-gcc:musl-tools dnsperf:dnsperf
    chromium:chromium /usr/share/fonts/truetype:fonts-dejavu-core etcd:etcd-server zsh:zsh fish:fish podman:podman
    runc:runc /usr/lib/cni/bridge:containernetworking-plugins gcc:gcc /usr/include/stdio.h:libc6-dev
    gpg:gpg gpg-agent:gpg-agent pebble:pebble curl:curl dpkg-source:dpkg-dev
    ssh:openssh-client sshd:openssh-server systemd-analyze:systemd mkfs.btrfs:btrfs-progs"
# User-Mode Linux exists only for x86-64; elsewhere the tests in a guest kernel are skipped.
guest=
[ "$(uname -m)" != x86_64 ] || guest=linux.uml:user-mode-linux
release="qemu-aarch64-static:qemu-user-static"
machines="qemu-system-x86_64:qemu-system-x86 qemu-system-aarch64:qemu-system-arm mmdebstrap:mmdebstrap
    debugfs:e2fsprogs ssh:openssh-client systemctl:systemd tcpdump:tcpdump"

requirements="--editable=.[dev]"
case $level in
sim) wanted='' requirements="msgpack sortedcontainers" ;;
runtime) wanted=$agent requirements=--editable=. ;;
guest) wanted="$agent $guest" requirements=--editable=. ;;
docker) wanted="$agent $docker" requirements=--editable=. ;;
quick) wanted="$agent $quick" requirements="--editable=.[test]" ;;
build) wanted="$agent $build" ;;
test) wanted="$agent $build $quick $system $guest" ;;
release) wanted="$agent $build $release" ;;
machines) wanted="$agent $build $release $machines" ;;
*) echo "setup: unknown level '$level'; use one of $levels" >&2 && exit 2 ;;
esac

if [ -e "$venv" ] && [ ! -w "$venv" ]; then
    fail "$venv belongs to another user; repeat the command with sudo, or run 'sudo chown -R $(id -un) .'"
fi

# Choose the Python. The real path works for every user, while a version manager's link may lead through a private home.
must_fetch=false
if [ -e "$venv/pyvenv.cfg" ]; then
    existing=$("$venv/bin/python" --version 2>/dev/null) || existing="a Python that no longer runs"
    case $existing in
    "Python $version."*) ;;
    *) fail "weavenet needs Python $version, but $venv has $existing; run 'rm -r $venv', and repeat the command" ;;
    esac
    [ ! -d "$interpreter" ] || cmp -s $lock "$interpreter/interpreter.lock" || must_fetch=true
elif ! python=$("python$version" -c 'import ensurepip, os, sys; print(os.path.realpath(sys.executable))' 2>/dev/null); then
    python=$interpreter/bin/python$version
    must_fetch=true
fi

missing=
for entry in $wanted; do
    need=${entry%%:*}
    # Debian's packages would replace Docker's own. Tests that need them are then skipped.
    case ${entry##*:} in
    docker.io) ! is_installed docker-ce-cli || continue ;;
    docker-compose) ! is_installed docker-compose-plugin || continue ;;
    esac
    case $need in
    /*) [ -e "$need" ] ;;
    *) command -v "$need" >/dev/null || [ -x "/usr/sbin/$need" ] ;;
    esac || missing="$missing ${entry##*:}"
done
if $must_fetch; then
    case "$(uname -sm) $(getconf GNU_LIBC_VERSION 2>/dev/null)" in
    "Linux x86_64 glibc"* | "Linux aarch64 glibc"*) ;;
    *) fail "python$version is not in PATH, and can be fetched only for Linux with glibc on x86-64 or arm64; install it" ;;
    esac
    if ! system=$(system_python); then
        [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null && ! is_installed python3 ||
            fail "python$version is not in PATH, and fetching it needs Python 3.11 or later as python3; install either"
        system=/usr/bin/python3
    fi
    [ "$(id -u)" != 0 ] || "$system" -c 'import ensurepip' 2>/dev/null || missing="$missing python3-venv"
fi

if [ -n "$missing" ] && [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null; then
    export DEBIAN_FRONTEND=noninteractive DEBCONF_NOWARNINGS=yes
    case $missing in *openssh-server*)
        # The tests run sshd only in their own namespaces. Debian's unit would open port 22 of this machine.
        mkdir -p /etc/ssh && touch /etc/ssh/sshd_not_to_be_run
        echo "setup: this machine's SSH server stays off; to use it, delete /etc/ssh/sshd_not_to_be_run" ;;
    esac
    step "updating the package lists" apt_get update -qq
    # shellcheck disable=SC2086  # one word per package
    step "installing$missing" apt_get install -y -qq --no-remove --no-install-recommends $missing
elif [ -n "$missing" ]; then
    echo "setup: some Debian packages are missing; to install them, run as root: apt-get install$missing" >&2
    echo "setup: continuing without them" >&2
fi

if $must_fetch; then
    step "fetching Python $version from conda-forge into $interpreter" fetch_interpreter
fi
[ -e "$venv/pyvenv.cfg" ] || step "creating $venv" "$python" -m venv "$venv"
# shellcheck disable=SC2086  # one word per requirement
step "installing Python packages, which takes up to a minute" \
    "$venv/bin/python" -m pip install --quiet --disable-pip-version-check -c constraints.txt $requirements
# With cached bytecode an agent starts in half the time, even where Python may not write the cache.
env -u PYTHONDONTWRITEBYTECODE "$venv/bin/python" -m compileall -q crdt core datapath adapters sim

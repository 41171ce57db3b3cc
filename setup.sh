#!/bin/sh
# Install the Debian packages and the virtual environment that the make targets need. Idempotent.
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
    echo "setup: $venv belongs to another user; repeat the command with sudo, or run 'sudo chown -R $(id -un) .'" >&2
    exit 1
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
# Prefer the version in .python-version. Without it, use the distribution's Python, on which the packages run.
# The real path works for every user, while a version manager's link may lead through a private home directory.
if ! python=$("python$(cat .python-version)" -c 'import os, sys; print(os.path.realpath(sys.executable))' 2>/dev/null); then
    python=/usr/bin/python3
    $python -c 'import sys; sys.exit(sys.version_info < (3, 11))' 2>/dev/null || python=python3
    # Only root can install its venv module.
    [ "$(id -u)" = 0 ] || $python -c 'import ensurepip' 2>/dev/null || python=python3
fi
[ -x "$venv/bin/python" ] || $python -c 'import ensurepip, venv' 2>/dev/null || missing="$missing python3-venv"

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
    case $missing in *python3-venv*) exit 1 ;; esac
    echo "setup: continuing without them" >&2
fi

[ -x "$venv/bin/python" ] || step "creating $venv" $python -m venv "$venv"
# shellcheck disable=SC2086  # one word per requirement
step "installing Python packages, which takes up to a minute" \
    "$venv/bin/python" -m pip install --quiet --disable-pip-version-check -c constraints.txt $requirements
# With cached bytecode an agent starts in half the time, even where Python may not write the cache.
env -u PYTHONDONTWRITEBYTECODE "$venv/bin/python" -m compileall -q crdt core datapath adapters sim

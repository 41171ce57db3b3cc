#!/bin/sh
# Install the Debian packages and the virtual environment that the make targets need. Idempotent.
#
# Usage: ./setup.sh VENV_DIRECTORY [LEVEL]
#   quick      only what `make test` needs
#   build      the default: for the demo, the manual, and building packages and images
#   test       build, and what `make test` and `make test-system` need
#   release    build, and the emulator that checks the image of the other architecture
#   machines   release, and the emulators for `make test-machines` and `make test-compatibility`
#
# Without root it lists the missing Debian packages and continues; tests that need them are skipped.
set -eu
venv=${1:?usage: ./setup.sh VENV_DIRECTORY [quick|build|test|release|machines]}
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
quick="dockerd:docker.io busybox:busybox-static iptables-nft:iptables openssl:openssl"
system="tcpdump:tcpdump docker-compose:docker-compose dig:bind9-dnsutils musl-gcc:musl-tools dnsperf:dnsperf
    chromium:chromium /usr/share/fonts/truetype:fonts-dejavu-core etcd:etcd-server zsh:zsh fish:fish podman:podman
    runc:runc /usr/lib/cni/bridge:containernetworking-plugins gcc:gcc /usr/include/stdio.h:libc6-dev
    gpg:gpg gpg-agent:gpg-agent pebble:pebble curl:curl"
# User-Mode Linux exists only for x86-64; elsewhere the tests in a guest kernel are skipped.
[ "$(uname -m)" != x86_64 ] || system="$system linux.uml:user-mode-linux"
release="qemu-aarch64-static:qemu-user-static"
machines="qemu-system-x86_64:qemu-system-x86 qemu-system-aarch64:qemu-system-arm mmdebstrap:mmdebstrap
    debugfs:e2fsprogs ssh:openssh-client systemctl:systemd tcpdump:tcpdump"

extra=dev
case $level in
quick) wanted="$agent $quick" extra=test ;;
build) wanted="$agent $build" ;;
test) wanted="$agent $build $quick $system" ;;
release) wanted="$agent $build $release" ;;
machines) wanted="$agent $build $release $machines" ;;
*) echo "setup: unknown level '$level'; use quick, build, test, release or machines" >&2 && exit 2 ;;
esac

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
# Prefer the distribution's Python: the package runs on it, and it is faster than a default build from source.
python=/usr/bin/python3
$python -c 'import sys; sys.exit(sys.version_info < (3, 11))' 2>/dev/null || python=python3
[ -x "$venv/bin/python" ] || $python -c 'import ensurepip, venv' 2>/dev/null || missing="$missing python3-venv"

if [ -n "$missing" ] && [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null; then
    export DEBIAN_FRONTEND=noninteractive DEBCONF_NOWARNINGS=yes
    step "updating the package lists" apt_get update -qq
    # shellcheck disable=SC2086  # one word per package
    step "installing$missing" apt_get install -y -qq --no-remove --no-install-recommends $missing
elif [ -n "$missing" ]; then
    echo "setup: some Debian packages are missing; to install them, run as root: apt-get install$missing" >&2
    case $missing in *python3-venv*) exit 1 ;; esac
    echo "setup: continuing without them" >&2
fi

[ -x "$venv/bin/python" ] || step "creating $venv" $python -m venv "$venv"
step "installing Python packages, which takes up to a minute" \
    "$venv/bin/python" -m pip install --quiet --disable-pip-version-check -c constraints.txt -e ".[$extra]"
# With cached bytecode an agent starts in half the time, even where Python may not write the cache.
env -u PYTHONDONTWRITEBYTECODE "$venv/bin/python" -m compileall -q crdt core datapath adapters sim

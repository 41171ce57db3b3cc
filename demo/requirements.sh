#!/bin/sh
# Refuse a system on which the demo cannot run, before minutes are spent on installing it.
#
# Usage: demo/requirements.sh MAKE_TARGET VENV_DIRECTORY
target=$1 venv=$2
simulator="'make demo-sim' shows a partition in the simulator, and needs only Python"

refuse() {
    echo "make $target: $1" >&2
    exit 1
}

# Print why User-Mode Linux cannot run here; nothing if it can.
why_no_guest() {
    if [ "$(uname -m)" != x86_64 ]; then
        echo "exists only for x86-64"
    elif [ ! -e /usr/bin/linux.uml ] && ! grep -qsx ID=debian /etc/os-release; then
        echo "is not installed, and this system is not Debian"
    # Debian always has Perl. This is ptrace(PTRACE_TRACEME).
    elif command -v perl >/dev/null && ! perl -e 'exit(syscall(101, 0, 0, 0, 0) != 0)' 2>/dev/null; then
        echo "needs ptrace, which is forbidden here"
    fi
}

# Without any Python, setup.sh installs the distribution's.
old=
for python in "$venv/bin/python" /usr/bin/python3 python3; do
    command -v "$python" >/dev/null || continue
    "$python" -c 'import sys; sys.exit(sys.version_info < (3, 11))' && old= && break
    old=$("$python" --version 2>&1)
    [ "$python" != "$venv/bin/python" ] || refuse "it needs Python 3.11 or later, and $venv has $old; remove $venv"
done
[ -z "$old" ] || refuse "it needs Python 3.11 or later, and this system has $old; install a newer one as python3 in PATH"

[ "$target" != demo-sim ] || exit 0
reason=$("$(dirname "$0")/../tests/support/privileges.sh") && exit 0

problem="it creates network namespaces, but $reason"
[ "$(uname -s)" = Linux ] || refuse "$problem. Run 'sudo make $target' in a Linux virtual machine. $simulator."
[ "$(id -u)" = 0 ] || refuse "$problem. Run 'sudo make $target'. $simulator."
if [ "$target" = demo ]; then
    obstacle=$(why_no_guest)
    if [ -z "$obstacle" ]; then
        echo "make demo: $reason, so the hosts run in User-Mode Linux, a kernel that is an ordinary process."
        echo "The agents and their packets are real, but slower: this takes some minutes."
        exit 0
    fi
    problem="$problem; and the alternative, User-Mode Linux, $obstacle"
fi
refuse "$problem. Run 'sudo make $target' on a Linux host, or use a privileged container. $simulator."

#!/bin/sh
# Refuse a system on which the demo cannot run, before minutes are spent on installing it.
#
# Usage: demo/requirements.sh MAKE_TARGET
target=$1
simulator="'make demo-sim' shows a partition in the simulator, and needs no privileges"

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

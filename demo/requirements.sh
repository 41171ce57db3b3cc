#!/bin/sh
# Refuse a system on which the demo cannot run, before minutes are spent on installing it.
#
# Usage: demo/requirements.sh MAKE_TARGET VENV_DIRECTORY
target=$1 venv=$2

refuse() {
    echo "make $target: $1" >&2
    exit 1
}

[ "$(uname -s)" = Linux ] ||
    refuse "it needs Linux network namespaces, and this system is $(uname -s); run it in a Linux virtual machine"

# Without any Python, setup.sh installs the distribution's.
old=
for python in "$venv/bin/python" /usr/bin/python3 python3; do
    command -v "$python" >/dev/null || continue
    "$python" -c 'import sys; sys.exit(sys.version_info < (3, 11))' && old= && break
    old=$("$python" --version 2>&1)
    [ "$python" != "$venv/bin/python" ] || refuse "it needs Python 3.11 or later, and $venv has $old; remove $venv"
done
[ -z "$old" ] || refuse "it needs Python 3.11 or later, and this system has $old; install a newer one as python3 in PATH"

[ "$(id -u)" = 0 ] || refuse "it creates network namespaces, which needs root; run 'sudo make $target'"

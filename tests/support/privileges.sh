#!/bin/sh
# The probe of whether this machine lets the tests and the demos create hosts: network namespaces, mounts, and eBPF
# programs. If it does not, the probe prints why, and exits with 1. Root in an ordinary container may not, so the user ID
# proves nothing. This is a shell script because it runs before Python is installed; privileges.py wraps it for the tests.

refuse() {
    echo "$1"
    exit 1
}

[ "$(uname -s)" = Linux ] || refuse "this system is $(uname -s), not Linux"
[ "$(id -u)" = 0 ] || refuse "this user is not root"

# The bit numbers are those of linux/capability.h.
effective=0x$(sed -n 's/^CapEff:[[:space:]]*//p' /proc/self/status)
missing=
[ $((effective >> 12 & 1)) = 1 ] || missing=CAP_NET_ADMIN
[ $((effective >> 21 & 1)) = 1 ] || missing="${missing:+$missing and }CAP_SYS_ADMIN"
[ -z "$missing" ] || refuse "root lacks $missing here, as in a container without --privileged"

# Capabilities in a user namespace do not allow loading eBPF programs. Only the initial one maps all user IDs.
[ ! -e /proc/self/uid_map ] || grep -q ' 4294967295$' /proc/self/uid_map ||
    refuse "root is confined to a user namespace here, as in a rootless or unprivileged container"

# AppArmor and seccomp can forbid what the capabilities allow.
error=$(unshare --net --mount true 2>&1) || refuse "this machine forbids namespaces or mounts ($error)"

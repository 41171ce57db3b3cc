#!/bin/sh
# Stands in for Weave Net's CNI plugin. It runs on the node, and gets its addresses from weaver.py.
set -eu
PATH=/usr/sbin:/usr/bin:/sbin:/bin
router() { busybox wget -q -O - "http://127.0.0.1:6784/$1/$CNI_CONTAINERID"; }
cat >/dev/null
port=vethwepl$(echo "${CNI_CONTAINERID:-}" | cut -c1-7)
case $CNI_COMMAND in
ADD)
    lease=$(router allocate)
    mtu=$(cat /sys/class/net/weave/mtu)
    ip link add "$port" mtu "$mtu" master weave up type veth peer "$CNI_IFNAME" mtu "$mtu" netns "$CNI_NETNS"
    nsenter --net="$CNI_NETNS" ip -batch - <<END
address add ${lease% *} dev $CNI_IFNAME
link set $CNI_IFNAME up
route add default via ${lease#* }
END
    nsenter --net="$CNI_NETNS" busybox arping -q -U -c 1 -w 0 -I "$CNI_IFNAME" "${lease%%/*}" >/dev/null 2>&1 &
    printf '{"cniVersion": "0.3.1", "ips": [{"version": "4", "address": "%s"}]}\n' "${lease% *}"
    ;;
DEL)
    if [ -e "/sys/class/net/$port" ]; then ip link delete "$port"; fi
    router free >/dev/null
    ;;
VERSION) echo '{"cniVersion": "0.3.1", "supportedVersions": ["0.3.1"]}' ;;
esac

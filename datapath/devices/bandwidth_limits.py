"""Limits a container's ingress and egress bandwidth with TBF qdiscs inside its network namespace.

On the host side, our eBPF programs redirect frames past all qdiscs, so shaping happens on the container side of the
veth pair. Egress uses a TBF root qdisc. Ingress is redirected to an IFB device that has a TBF qdisc of its own. A
container with CAP_NET_ADMIN can remove both. The interface's alias records the configured limits.

Source: tc-tbf(8), tc-mirred(8), linux/pkt_sched.h.
"""

import errno
from dataclasses import replace

from pyroute2.netlink import NLM_F_CREATE, NLM_F_EXCL, nla, nlmsg
from pyroute2.netlink.rtnl import RTM_NEWQDISC, TC_H_CLSACT, TC_H_ROOT
from pyroute2.netlink.rtnl.tcmsg import sched_tbf, tcmsg
from pyroute2.netlink.rtnl.tcmsg.common import LINKLAYER_ETHERNET
from pyroute2.protocols import ETH_P_ALL

from datapath.bpf import tc_filters
from datapath.devices import container_alias
from datapath.netlink import changes, iproute
from datapath.netlink.interfaces import find, find_created

DEVICE_PREFIX = "in-"
"""Prefix of the IFB device's name. The interface's name follows, or its index if the name is too long."""
NAME_SIZE_MAX = 15
LATENCY_S = 0.025
"""Maximum queueing delay, as in the reference CNI plugin `bandwidth`."""
U32_MAX = (1 << 32) - 1
MATCH_ALL = "0x0/0x0+0"
"""A u32 key with an empty mask."""
UNSUPPORTED = "this kernel cannot limit bandwidth: load the modules sch_tbf, ifb, cls_u32 and act_mirred"


class _TbfMessage(nlmsg):  # type: ignore[misc]  # pyroute2 has no type annotations
    """A TBF qdisc with two attributes that pyroute2 lacks.

    Without them, the rate is limited to 34 Gbit/s, and the burst to 275 s at that rate. The kubelet's default burst
    exceeds that at rates of a few Mbit/s.
    """

    fields = tcmsg.fields
    nla_map = (("TCA_UNSPEC", "none"), ("TCA_KIND", "asciiz"), ("TCA_OPTIONS", "options"))

    class options(nla):  # type: ignore[misc]  # as above
        nla_map = ((1, "TCA_TBF_PARMS", "parms"), (4, "TCA_TBF_RATE64", "uint64"), (6, "TCA_TBF_BURST", "uint32"))

        class parms(nla):  # type: ignore[misc]  # as above
            fields = sched_tbf.options.tbf_parms.fields


def set_limits(ifname: str, limits: tuple[int, ...]) -> None:
    """Replace the limits of an interface in this thread's network namespace; empty `limits` remove them.

    `limits` are the ingress rate and burst, then the egress rate and burst, in bits. A rate of 0 means unlimited.

    Raises: OSError; EOPNOTSUPP if the kernel lacks a module.
    """
    link = find_created(ifname)
    ifb_name = device_name(ifname, link.index)
    # If this is interrupted, the alias must not claim limits that are gone.
    _record(ifname, ())
    for parent in (TC_H_ROOT, TC_H_CLSACT):
        _remove_qdisc(link.index, parent)
    if (old_ifb := find(ifb_name)) is not None:
        changes.delete_link(old_ifb.index)
    if not limits:
        return
    rate_in, burst_in, rate_out, burst_out = limits
    try:
        if rate_out:
            _add_tbf(link.index, rate_out, burst_out)
        if rate_in:
            changes.add_link(ifb_name, "ifb")
            ifb = find_created(ifb_name)
            _add_tbf(ifb.index, rate_in, burst_in)
            changes.set_link(ifb.index, state="up")
            _redirect_ingress(link.index, ifb.index)
    except OSError as error:
        if error.errno in (errno.ENOENT, errno.EOPNOTSUPP):
            raise OSError(errno.EOPNOTSUPP, UNSUPPORTED) from error
        raise
    _record(ifname, limits)


def device_name(ifname: str, index: int) -> str:
    """Return the name of the IFB device for an interface."""
    name = DEVICE_PREFIX + ifname
    return name if len(name.encode()) <= NAME_SIZE_MAX else f"{DEVICE_PREFIX}{index}"


def _record(ifname: str, limits: tuple[int, ...]) -> None:
    link = find_created(ifname)
    container_alias.write(link, replace(container_alias.read(link), limits=limits))


def _add_tbf(index: int, rate_bits: int, burst_bits: int) -> None:
    """Add a token bucket filter as the root qdisc of an interface."""
    rate, burst = max(rate_bits // 8, 1), min(max(burst_bits // 8, 1), U32_MAX)
    limit = min(int(rate * LATENCY_S) + burst, U32_MAX)
    # With a link layer, which pyroute2 calls `reserved`, the kernel needs no rate table.
    parameters = {"rate": min(rate, U32_MAX), "rate___reserved": LINKLAYER_ETHERNET, "limit": limit}
    options = [("TCA_TBF_PARMS", parameters), ("TCA_TBF_BURST", burst), ("TCA_TBF_RATE64", rate)]
    attributes = (("TCA_KIND", "tbf"), ("TCA_OPTIONS", {"attrs": options}))
    request = iproute.message(_TbfMessage, attributes, index=index, parent=TC_H_ROOT)
    iproute.execute(RTM_NEWQDISC, request, flags=NLM_F_CREATE | NLM_F_EXCL)


def _redirect_ingress(index: int, ifb_index: int) -> None:
    """Redirect all packets that an interface receives to an IFB device."""
    changes.add_clsact(index)
    action = {"kind": "mirred", "direction": "egress", "action": "redirect", "ifindex": ifb_index}
    match = {"parent": tc_filters.INGRESS, "prio": 1, "protocol": ETH_P_ALL, "keys": [MATCH_ALL]}
    iproute.run(lambda ip: ip.tc("add-filter", "u32", index, target=0, action=action, **match))


def _remove_qdisc(index: int, parent: int) -> None:
    try:
        iproute.run(lambda ip: ip.tc("del", index=index, parent=parent))
    except OSError as error:
        # Both errors mean that there is no such qdisc.
        if error.errno not in (errno.ENOENT, errno.EINVAL):
            raise

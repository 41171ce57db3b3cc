"""Probes the kernel for the features that weavenet needs.

The agent runs the probes at startup, and `weave doctor` on demand. Each missing feature yields one line with a remedy.
"""

import errno
import os
from collections.abc import Callable

from core.kernel.objects import EspCipher
from datapath.bpf import syscall
from datapath.devices import bridge_and_vxlan, tap
from datapath.firewall import overlay_firewall
from datapath.kernel_errors import BLOCKED_ESP
from datapath.netlink import changes, interfaces, xfrm
from datapath.netlink.xfrm import KEY_SIZE, SALT_SIZE, SecurityAssociation, Selector

TRIAL_PREFIX = "weave-p"
"""Prefix for the names of trial devices. The process id follows, so that several processes can probe concurrently."""
TRIAL_MTU = 1_500
TRIAL_PORT = 65_399
"""UDP port of the trial device; never opened, because the device stays down."""
IPV6_FILE = "/proc/net/if_inet6"
"""Exists exactly when the kernel has IPv6 and it was not disabled at boot."""
TRIAL_SPI = 0xFFFF_FEED
"""SPI of the trial association, which is between loopback addresses and is removed at once."""
UID_MAP, IDENTITY_MAP = "/proc/self/uid_map", ["0", "0", "4294967295"]
"""The mapping of user IDs, and its content in the initial user namespace. Source: user_namespaces(7)."""
IN_USER_NAMESPACE = (
    "this is an unprivileged container, such as an unprivileged LXC container, whose user namespace does not allow "
    "loading eBPF programs: run weavenet on the host, in a virtual machine, or in a privileged container"
)


def missing_features() -> tuple[str, ...]:
    """Return one line for each missing feature, with what to do; empty when nothing is missing."""
    if reason := syscall.unsupported_architecture():
        return (reason,)
    if os.geteuid() != 0:
        return ("weave must run as root to create network devices and load eBPF programs",)
    if _is_in_user_namespace():
        return (IN_USER_NAMESPACE,)
    missing = []
    syscall.raise_memory_limit()
    try:
        os.close(syscall.map_create(2, 4, 4, 1, 0, "probe"))
    except OSError as error:
        why = os.strerror(error.errno or errno.EIO)
        advice = "use Linux 5.10 or later with CONFIG_BPF_SYSCALL=y"
        if error.errno == errno.EPERM:
            advice = "grant CAP_BPF and CAP_NET_ADMIN, or CAP_SYS_ADMIN"
            if syscall.maps_count_as_locked_memory(os.uname().release):
                advice = (
                    f"raise the memlock limit ('ulimit -l unlimited') or grant CAP_SYS_RESOURCE; otherwise {advice}"
                )
        missing.append(f"eBPF cannot be used ({why}): {advice}")
    if not os.access(tap.DEVICE, os.R_OK | os.W_OK):
        missing.append(f"cannot open {tap.DEVICE}: load the tun module (CONFIG_TUN); in a container, add the device")
    return (*missing, *_missing_devices())


def has_ipv6() -> bool:
    """Return whether this kernel has IPv6; it may still be disabled on an interface."""
    return os.path.exists(IPV6_FILE)


def has_esp_ipv6() -> bool:
    """Return whether a kernel that can encrypt VXLAN can do so by IPv6, too (CONFIG_INET6_ESP)."""
    try:
        _try_association("::1", "::2")
    except OSError:
        return False
    return True


def has_esp_chacha20() -> bool:
    """Return whether a kernel that can encrypt VXLAN also has ChaCha20-Poly1305. In FIPS mode, it does not."""
    try:
        _try_association("127.0.0.1", "127.0.0.2", EspCipher.CHACHA20_POLY1305)
    except OSError:
        return False
    return True


def why_no_esp() -> str:
    """Return why this kernel cannot encrypt VXLAN, and what to do; empty when it can."""
    try:
        _try_association("127.0.0.1", "127.0.0.2")
    except OSError as error:
        return (
            f"this kernel has no ESP with AES-GCM ({error.strerror}): load the modules esp4 and gcm, "
            f"or enable CONFIG_XFRM_USER, CONFIG_INET_ESP and CONFIG_CRYPTO_GCM; {BLOCKED_ESP}"
        )
    if not overlay_firewall.can_match_esp(TRIAL_PORT):
        return "nftables cannot match IPsec packets: load the module nft_xfrm (CONFIG_NFT_XFRM)"
    return ""


def _is_in_user_namespace() -> bool:
    try:
        with open(UID_MAP, encoding="ascii") as file:
            return file.read().split() != IDENTITY_MAP
    except OSError:
        # The kernel has no user namespaces.
        return False


def _try_association(source: str, destination: str, cipher: EspCipher = EspCipher.AES_GCM) -> None:
    """Add an ESP association between two addresses and remove it again. Raises: OSError."""
    selector = Selector(source, None, TRIAL_PORT)
    trial = SecurityAssociation(selector, source, destination, TRIAL_SPI, overlay_firewall.reqid_of(TRIAL_PORT))
    xfrm.remove_association(trial)
    xfrm.add_association(trial, cipher, os.urandom(KEY_SIZE + SALT_SIZE))
    xfrm.remove_association(trial)


def _missing_devices() -> list[str]:
    missing = []
    name = f"{TRIAL_PREFIX}{os.getpid()}"
    devices: tuple[tuple[Callable[[], None], str, str], ...] = (
        (lambda: changes.add_link(name, "bridge"), "bridges", "CONFIG_BRIDGE"),
        (lambda: changes.add_veth(name, f"{name}x", mtu=TRIAL_MTU), "veth pairs", "CONFIG_VETH"),
        (lambda: bridge_and_vxlan.create_overlay(name, TRIAL_PORT), "VXLAN devices in external mode", "CONFIG_VXLAN"),
    )
    for create, what, option in devices:
        problem = _try_device(name, create, with_clsact=option == "CONFIG_VETH")
        if problem == "clsact":
            missing.append("the clsact qdisc is unavailable: load the module sch_ingress (CONFIG_NET_SCH_INGRESS)")
        elif problem:
            missing.append(f"this kernel cannot create {what} ({problem}): load the module, or enable {option}")
    return missing


def _try_device(name: str, create: Callable[[], None], *, with_clsact: bool) -> str:
    """Create a device and delete it again; return the problem, empty when there is none."""
    try:
        create()
        link = interfaces.find(name)
    except OSError as error:
        return os.strerror(error.errno or errno.EIO)
    if link is None:
        # Some other program has deleted the unknown device already. It could be created, so the feature exists.
        return ""
    try:
        if with_clsact:
            changes.add_clsact(link.index)
    except OSError as error:
        # The device is gone already, as above, or the kernel has no clsact.
        return "" if error.errno == errno.ENODEV else "clsact"
    finally:
        bridge_and_vxlan.delete(link.index)
    return ""

"""Keeps the agent from starting on the kernel objects of a release that is too old.

Devices, eBPF maps and firewall rules outlive their agent until the next boot. This release recognises only its own and
those of the previous one, so older rules would stay in force unnoticed. `weave upgrade` does not replace such an agent
(`adapters/shared/upgrade_check.py`); this covers every other start, such as after `weave stop` or in a new pod.
"""

from pathlib import Path

from adapters.agent.storage.own_records import own_record
from adapters.shared.agent_process import OPTIONS
from adapters.shared.command_line import Failure
from adapters.shared.options.settings import Settings
from adapters.shared.upgrade_check import WHERE_IS_OLDEST
from core.facts.keys import peer_key
from core.facts.types import PeerRecord
from core.mesh.connections.oldest_peer import OLDEST, is_too_old
from datapath.netlink import interfaces

CHECKED = "weave.checked"
"""A file in the runtime directory. It shows that the kernel objects are ours even if the journal is an old one, as when
that was restored from a backup, or could not be written since the boot."""


def check_kernel_objects(settings: Settings) -> None:
    """Check that no release before `OLDEST` has left its kernel objects. Raises: Failure, OSError."""
    if _was_last_agent_checked(settings.runtime):
        return
    record = own_record(settings.data, peer_key(), PeerRecord)
    if record is not None and is_too_old(record.version) and _has_overlay(settings.config.bridge):
        raise Failure(
            f"{settings.config.version} cannot take over the devices and firewall rules that {record.version} has left "
            f"in the kernel; nothing has changed. Run {OLDEST} on this host first, or reboot it, which keeps its saved "
            f"state. The other hosts need {OLDEST} or later too. {WHERE_IS_OLDEST}"
        )


def record_check(runtime: Path) -> None:
    """Record that the agent which has just saved its options has passed the check. Raises: OSError."""
    (runtime / CHECKED).touch()


def _was_last_agent_checked(runtime: Path) -> bool:
    try:
        # The agents of all releases save their options, but earlier ones record no check.
        return (runtime / CHECKED).stat().st_mtime_ns >= (runtime / OPTIONS).stat().st_mtime_ns
    except FileNotFoundError:
        return False


def _has_overlay(bridge: str) -> bool:
    """Return whether an agent has set up the bridge. One that an administrator creates at boot has no VXLAN port."""
    link = interfaces.find(bridge)
    ports = () if link is None else interfaces.interfaces(master=link.index, kind="vxlan")
    return any(port.name.startswith("vxlan-") for port in ports)

"""`weave import --finish`: ends a migration from Weave Net.

It takes over the address ranges that no migrated host has claimed, and removes the migration gateway (`gateway.py`),
which has forwarded traffic between the two networks.
"""

import json
import shlex
from collections.abc import Sequence
from dataclasses import replace
from urllib.parse import urlencode

from adapters.command.common import request_or_fail
from adapters.shared.command_line import Failure
from adapters.shared.last_launch import last_settings
from adapters.shared.options.values import MTU_MAX
from adapters.shared.weave_net.api import RouterError
from adapters.shared.weave_net.paths import GATEWAY_CONTAINER
from adapters.tools.migration import gateway, state
from adapters.tools.migration.host import log
from core.config import WEAVE_NET
from core.membership.migration import OldPeer, Range, remaining

LARGE_MTU = f"""\
NOTE: Weave Net ran without its fast datapath, so the MTU is {MTU_MAX}. For the best speed, run this on each host:
  weave set --unset mtu"""


def finish(dead: Sequence[str], *, is_dry: bool) -> None:
    """End the migration; `dead` are the hosts that the user declares gone for good. Raises: Failure."""
    migration = json.loads(request_or_fail("GET", "/migration"))
    migrated = [OldPeer(*host) for host in migration.get("Hosts") or ()]
    if migration["Gateway"] and not gateway.is_here():
        _check_gateway_is_lost(migration["Gateway"], migrated, dead)
    elif not gateway.is_here() and not migration["Unclaimed"]:
        log("The migration is finished; 'weave import --clean' removes what Weave Net has left on this host")
        return
    free = [tuple(entry) for entry in migration["Unclaimed"]]
    left = remaining(_old_peers(free), free, {peer.name for peer in migrated})
    lost = [peer for peer in migrated if peer.name in dead or peer.nickname in dead]
    # Without the gateway's fact, an earlier attempt has taken the ranges over already.
    if migration["Gateway"] or migration["Unclaimed"]:
        check(left, dead, migrated)
    if is_dry:
        labels = _labels([*left, *lost])
        log("Would finish the migration" + (f", and take over the addresses of {labels}" if labels else ""))
        return
    if lost:
        log(f"Removing {_labels(lost)}")
        others = urlencode([("also", peer.name) for peer in lost[1:]])
        request_or_fail("DELETE", f"/peer/{lost[0].name}?{others}")
    log("Taking over the remaining address ranges; every migrated host must confirm")
    request_or_fail("DELETE", "/migration")
    gateway.remove()
    log("The migration is finished. Run 'weave import --clean' on each host once you will not go back")
    if last_settings().config.mtu == MTU_MAX:
        log(LARGE_MTU)


def check(left: Sequence[OldPeer], dead: Sequence[str], migrated: Sequence[OldPeer] = ()) -> None:
    """Refuse unless no host runs Weave Net, and all unreachable hosts of both sides are declared dead.

    Raises: Failure.
    """
    if running := [peer for peer in left if peer.is_connected]:
        raise Failure(f"these hosts still run Weave Net: {_labels(running)}; run 'weave import' on each of them")
    if alive := [peer for peer in migrated if peer.is_connected and (peer.name in dead or peer.nickname in dead)]:
        raise Failure(f"{_labels(alive)} is connected, or was a minute ago; if it is gone for good, try again shortly")
    known = {label for peer in (*left, *migrated) for label in (peer.name, peer.nickname)}
    if unknown := [name for name in dead if name not in known]:
        raise Failure(f"no unreachable host is called {', '.join(unknown)}; see 'weave status'")
    absent = list({peer.name: peer for peer in (*left, *migrated) if not peer.is_connected}.values())
    if any(peer.name not in dead and peer.nickname not in dead for peer in absent):
        # A nickname that two hosts share would declare both dead.
        nicknames = [peer.nickname for peer in (*left, *migrated)]
        names = shlex.join(peer.label if nicknames.count(peer.nickname) == 1 else peer.name for peer in absent)
        raise Failure(
            f"these hosts may own addresses and are unreachable: {_labels(absent)}. Start them, and if they run Weave "
            "Net, reach them with 'weave import --connect ADDRESS' and migrate them. If they are gone for good, run "
            f"'weave import --finish --dead {names}'"
        )


def _check_gateway_is_lost(host: str, migrated: Sequence[OldPeer], dead: Sequence[str]) -> None:
    """Only the first host knows which hosts still run Weave Net, so another may finish only without it."""
    first = next((peer for peer in migrated if peer.nickname == host), None)
    if first is None or first.is_connected:
        raise Failure(f"the gateway runs on {host}; run 'weave import --finish' there")
    if first.name not in dead and host not in dead:
        raise Failure(
            f"the gateway runs on {host}, which is unreachable. Start it, and run 'weave import --finish' there. If it "
            "is gone for good, run 'weave import --first' on a host that still runs Weave Net, or, if there is none, "
            f"'weave import --finish --dead {shlex.quote(host)}' here"
        )


def _old_peers(unclaimed: Sequence[Range]) -> tuple[OldPeer, ...]:
    """Return Weave Net's peers as the gateway sees them, or else as this host's router last did. Raises: Failure."""
    saved = state.load()
    if gateway.is_here():
        try:
            report = gateway.api().report()
        except RouterError as error:
            advice = f"run 'docker start {GATEWAY_CONTAINER}'"
            raise Failure(f"cannot tell which hosts remain: {error}; {advice}") from error
        if report.peers:
            # A gateway that has restarted no longer knows the nicknames of unreachable hosts.
            nicknames = {peer.name: peer.nickname for peer in (saved.old.peers if saved is not None else ())}
            return tuple(replace(peer, nickname=peer.nickname or nicknames.get(peer.name, "")) for peer in report.peers)
        if saved is None:
            # A Kubernetes node saves no report, so the owners are known only as in `weave status ipam`.
            return (OldPeer(WEAVE_NET, WEAVE_NET, False, tuple(unclaimed)),)
    if saved is None:
        raise Failure("this host was not migrated from Weave Net; run 'weave import --finish' on one that was")
    return tuple(OldPeer(peer.name, peer.nickname, False, peer.ranges) for peer in saved.old.peers)


def _labels(peers: Sequence[OldPeer]) -> str:
    return ", ".join(peer.label for peer in peers)

"""`weave import --finish`: ends a migration from Weave Net.

It takes over the address ranges that no migrated host has claimed, and removes the migration gateway (`gateway.py`),
which has forwarded traffic between the two networks.
"""

from __future__ import annotations

import json
import shlex
from collections.abc import Sequence

from adapters.command.common import request_or_fail
from adapters.command.migration import gateway, state
from adapters.command.migration.host import log
from adapters.shared.command_line import Failure
from adapters.shared.last_launch import last_settings
from adapters.shared.options.values import MTU_MAX
from adapters.shared.weave_net.api import RouterError
from core.membership.migration import OldPeer, remaining

LARGE_MTU = f"""\
NOTE: Weave Net ran without its fast datapath, so the MTU is {MTU_MAX}. For the best speed, launch each host again
without its --mtu option; 'weave status' shows the options."""


def finish(dead: Sequence[str], *, is_dry: bool) -> None:
    """End the migration; `dead` are the hosts that the user declares gone for good. Raises: Failure."""
    migration = json.loads(request_or_fail("GET", "/migration"))
    if not gateway.is_here() and migration["Gateway"]:
        raise Failure(f"the gateway runs on {migration['Gateway']}; run 'weave import --finish' there")
    if not gateway.is_here() and not migration["Unclaimed"]:
        log("The migration is finished; 'weave import --clean' removes what Weave Net has left on this host")
        return
    left = remaining(_old_peers(), [tuple(entry) for entry in migration["Unclaimed"]])
    # Without the gateway's fact, an earlier attempt has taken the ranges over already.
    if migration["Gateway"] or migration["Unclaimed"]:
        check(left, dead)
    if is_dry:
        log("Would finish the migration" + (f", and take over the addresses of {_labels(left)}" if left else ""))
        return
    log("Taking over the remaining address ranges; every migrated host must confirm")
    request_or_fail("DELETE", "/migration")
    gateway.remove()
    log("The migration is finished. Run 'weave import --clean' on each host once you will not go back")
    if last_settings().config.mtu == MTU_MAX:
        log(LARGE_MTU)


def check(left: Sequence[OldPeer], dead: Sequence[str]) -> None:
    """Refuse unless all hosts that remain are unreachable and declared dead. Raises: Failure."""
    if running := [peer for peer in left if peer.is_connected]:
        raise Failure(f"these hosts still run Weave Net: {_labels(running)}; run 'weave import' on each of them")
    known = {label for peer in left for label in (peer.name, peer.nickname)}
    if unknown := [name for name in dead if name not in known]:
        raise Failure(f"no unreachable host of Weave Net is called {', '.join(unknown)}; see 'weave status'")
    if any(peer.name not in dead and peer.nickname not in dead for peer in left):
        names = shlex.join(peer.label for peer in left)
        raise Failure(
            f"these hosts own addresses in Weave Net and are unreachable: {_labels(left)}. Start and migrate them, or, "
            f"if they are gone for good, run 'weave import --finish --dead {names}'"
        )


def _old_peers() -> tuple[OldPeer, ...]:
    """Return Weave Net's peers as the gateway sees them, or else as this host's router last did. Raises: Failure."""
    if gateway.is_here():
        try:
            report = gateway.api().report()
        except RouterError as error:
            raise Failure(f"cannot tell which hosts remain: {error}; run 'docker start {gateway.NAME}'") from error
        if report.peers:
            return report.peers
    saved = state.load()
    if saved is None:
        raise Failure("this host was not migrated from Weave Net; run 'weave import --finish' on one that was")
    return tuple(OldPeer(peer.name, peer.nickname, False, peer.ranges) for peer in saved.old.peers)


def _labels(peers: Sequence[OldPeer]) -> str:
    return ", ".join(peer.label for peer in peers)

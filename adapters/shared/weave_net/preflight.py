"""Checks that a host can be migrated from Weave Net, and moves aside files left by an earlier trial of weavenet.

The checks verify that all hosts can reach the migration gateway, which forwards traffic between the two networks during
the migration. They apply to both Docker hosts and Kubernetes nodes.
"""

from __future__ import annotations

import hashlib
import socket
from pathlib import Path

from adapters.shared.command_line import Failure
from adapters.shared.peer_name import JOURNAL_FILE
from adapters.shared.saved_config import CONFIG, KEY, TOKEN
from adapters.shared.weave_net.report import OldReport

DIAL_TIMEOUT_S = 10.0


def gateway_name(report: OldReport) -> str:
    """Return the peer name of this host's gateway, which is the same at every attempt."""
    return "02:" + hashlib.blake2b(report.name.encode(), digest_size=5).digest().hex(":")


def first_host(report: OldReport) -> str:
    """Return the address of the host that runs the gateway, as this host or another sees it; empty if there is none."""
    seen = [conn for conn in report.connections if conn.target in report.gateways]
    return min(seen, key=lambda conn: conn.source != report.name).host if seen else ""


def check_first_host(report: OldReport, advice: str) -> None:
    """Check that a host other than the first can migrate; `advice` explains how to start a gateway. Raises: Failure."""
    first = first_host(report)
    if not first or report.gateways == (gateway_name(report),):
        raise Failure(f"Weave Net has no connection to a migration gateway: {advice}")
    if cut_off := report.cut_off_from(report.gateways[0], without=report.name):
        hosts = ", ".join(peer.label for peer in cut_off)
        raise Failure(f"{hosts} can reach the gateway only through this host; migrate that first")
    try:
        socket.create_connection((first.strip("[]"), report.port), DIAL_TIMEOUT_S).close()
    except OSError as error:
        text = f"cannot connect to the first host at {first}:{report.port}: {error.strerror or 'timed out'}"
        raise Failure(f"{text}; nothing was changed") from error


def gateway_obstacle(seen: OldReport, before: OldReport) -> str:
    """Return why the gateway cannot stand in for the router yet. `seen` is its report, `before` the router's.

    Raises: Failure if another host has a gateway, too.
    """
    if len(seen.gateways) > 1:
        raise Failure("another host has started a gateway at the same time; use --first on one host only")
    cut_off = {peer.name for peer in seen.cut_off_from(seen.name, without=before.name)}
    reached = {peer.name for peer in seen.peers if peer.is_connected} - cut_off
    others = [peer for peer in before.peers if peer.is_connected and peer.name != before.name]
    if missing := [peer.label for peer in others if peer.name not in reached]:
        return f"the gateway has no connection to {', '.join(missing)}"
    return "the gateway has not received the IPAM ring" if others and before.has_ring and not seen.has_ring else ""


def set_earlier_trial_aside(data: Path) -> None:
    """Rename the files of an earlier trial of weavenet, which would keep the agent in its ring. Raises: OSError."""
    for pattern in (f"{JOURNAL_FILE}*", CONFIG, KEY, TOKEN):
        for path in data.glob(pattern):
            path.replace(path.with_name(f"before-import.{path.name}"))

"""The command `weave ipam gc`, which releases leaked addresses.

The agent releases an address by itself when the interface with that address disappears. This command handles addresses
that a script or a plugin allocated without an interface, and never released.

Each address is allocated under a holder name, which means nothing to the agent. This command can often match the name
to a process ID, a network namespace or a Docker container, and releases the address if that holder is gone. If the
holder cannot be identified, the address is kept until the user passes the holder name as an argument.
"""

import json
import os
import re
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from adapters.command.arguments import Arguments, subcommand
from adapters.command.common import delete_each, docker_state, request_or_fail
from adapters.command.container_names import with_names
from adapters.shared.command_line import Failure
from adapters.shared.container_ids import DOCKER_ID
from adapters.shared.docker.sandbox import control_groups
from adapters.shared.http_message import quoted
from core.defaults import DOCKER_IDENT_PREFIX

YOUNG_S = 60
"""Younger leases are kept, because Docker may still be pulling the image or starting the container."""
OVER = ("exited", "dead")
"""Docker container states without a network namespace. `created` is excluded, because it may start at any moment."""


@dataclass(frozen=True, slots=True)
class Verdict:
    """Whether a holder of addresses is gone."""

    is_gone: bool
    """True only if this is certain."""
    why: str
    """A human-readable reason."""


def ipam(args: list[str]) -> str:
    """Run the subcommand that the first argument names. Raises: UsageError, Failure."""
    subcommand("ipam", args, ["gc"])
    return gc(args[1:])


def gc(args: list[str]) -> str:
    """Free the leases of holders that are gone; return a line for each holder without an interface. Raises: Failure."""
    parsed = Arguments("ipam gc", args)
    is_dry, named = parsed.has("--dry-run"), parsed.operands
    idle = json.loads(request_or_fail("GET", "/ipam/idle"))
    unknown = [name for name in named if not any(entry["Ident"] == name for entry in idle)]
    if unknown:
        raise Failure(f"{', '.join(unknown)}: no unused addresses; 'weave ipam gc --dry-run' lists their holders")
    lines, to_free = [], {}
    for entry in idle:
        ident = entry["Ident"]
        if named and ident not in named:
            continue
        verdict = Verdict(True, "named by you") if named else judge(entry, time.time())
        outcome = "kept"
        if verdict.is_gone:
            outcome = "would be freed" if is_dry else "freed"
            if not is_dry:
                to_free[ident] = f"/ipam/idle/{quoted(ident)}"
        lines.append(f"{ident} {' '.join(entry['CIDRs'])} {outcome}: {verdict.why}{_name_suffix(ident)}\n")
    delete_each(to_free)
    return "".join(lines)


def _name_suffix(ident: str) -> str:
    """Return the container's name as a suffix for an output line. Scripts parse only the fields before it."""
    name = with_names(ident)
    return "" if ident.startswith(name) else f" ({name})"


def judge(entry: dict[str, object], now_s: float, find: Callable[[str], Verdict] | None = None) -> Verdict:
    """Decide whether a holder is gone; `entry` is an item of `/ipam/idle`."""
    age_s = int(now_s - int(str(entry["SinceMS"])) / 1000)
    if entry["Left"] == entry["CIDRs"]:
        return Verdict(False, "its interface is gone; the agent frees it within 30 s, or when Docker is back")
    if age_s < YOUNG_S:
        return Verdict(False, f"allocated {max(age_s, 0)} s ago, so it may be about to be used")
    return (find or find_holder)(str(entry["Ident"]))


def find_holder(ident: str) -> Verdict:
    """Look for a holder on this host, using the same naming conventions as `weave attach`."""
    if os.path.exists(f"/run/netns/{ident}"):
        return Verdict(False, f"namespace /run/netns/{ident} exists")
    process = re.fullmatch(r"pid-(\d+)|(\d+)", ident)
    if process:
        number = process[1] or process[2]
        if Path(f"/proc/{number}").exists():
            return Verdict(False, f"process {number} exists")
        return Verdict(True, f"process {number} no longer exists")
    if ident.startswith(DOCKER_IDENT_PREFIX):
        return Verdict(False, "Docker's network plugin allocated it, and releases it when it is unused")
    if DOCKER_ID.fullmatch(ident):
        return _find_in_docker(ident)
    return Verdict(False, f"cannot identify its holder; if it is gone, run 'weave ipam gc {ident}'")


def _find_in_docker(ident: str) -> Verdict:
    state, error = docker_state(ident)
    if error:
        return Verdict(False, f"cannot query Docker about it ({error})")
    if state in OVER:
        return Verdict(True, f"its Docker container is {state}")
    if state:
        return Verdict(False, f"its Docker container is {state}")
    if any(ident in text for text in control_groups()):
        # Containers of other runtimes have IDs of the same form.
        return Verdict(False, "Docker does not know it, but processes run in a control group of that name")
    return Verdict(True, "Docker has no such container, and no process runs in one")

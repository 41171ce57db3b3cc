"""Hands the free addresses of an ephemeral host back when its machine shuts down.

The agent is stopped in the same way at a shutdown as by `weave stop`, a restart or an upgrade. Only the init system
knows which it is, so the agent asks it before it stops. If it cannot find out, it hands back nothing, and the other
hosts take the addresses over later (`core.membership.ephemeral_hosts`).
"""

from __future__ import annotations

import asyncio
import subprocess
from collections.abc import Awaitable, Callable

from core.effects import Ok, Refusal
from core.events import Command, HandBack
from core.log_level import LogLevel, WriteLog

SHUTDOWN_QUERIES = (
    (("systemctl", "is-system-running"), ("stopping",)),
    (("runlevel",), ("0", "6")),
)
"""Commands of systemd and of SysV init, each with the last words of its output that mean a shutdown or reboot."""
QUERY_TIMEOUT_S = 3
HAND_BACK_TIMEOUT_S = 8
"""The replica answers earlier, unless the disk hangs. All timeouts together are less than `weave stop` waits."""


async def hand_back_at_shutdown(command: Callable[[Command], Awaitable[Ok | Refusal]], note: WriteLog) -> None:
    """Hand the addresses back if the machine is shutting down, and log the result."""
    if not await asyncio.to_thread(is_shutting_down):
        return
    try:
        reply = await asyncio.wait_for(command(HandBack()), HAND_BACK_TIMEOUT_S)
    except TimeoutError:
        reply = Refusal(f"the change was not saved within {HAND_BACK_TIMEOUT_S} seconds")
    if isinstance(reply, Ok):
        note(LogLevel.INFO, f"the machine is shutting down: {reply.text}")
    else:
        text = f"the machine is shutting down, and its free addresses may not have been handed back: {reply.why}"
        note(LogLevel.WARNING, f"{text}; the other hosts take them over if it does not return")


def is_shutting_down() -> bool:
    """Say whether the init system reports that the machine is shutting down or rebooting."""
    for words, states in SHUTDOWN_QUERIES:
        try:
            done = subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True, timeout=QUERY_TIMEOUT_S)
        except (OSError, subprocess.TimeoutExpired):
            # This machine has another init system, or this one does not answer.
            continue
        if done.stdout.decode(errors="replace").strip().rpartition(" ")[2] in states:
            return True
    return False

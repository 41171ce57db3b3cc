"""Returns the free addresses of an ephemeral host to its peers when the machine shuts down.

A host is ephemeral if its launch options include `--ephemeral`. The agent receives the same signal at shutdown as for
`weave stop`, a restart or an upgrade, so it queries the init system before it exits. If the response is inconclusive,
the agent keeps the addresses, and the other hosts take them over later (`core.membership.ephemeral_hosts`).
"""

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
"""The systemd and SysV init commands, each with the final words of its output that indicate a shutdown or reboot."""
QUERY_TIMEOUT_S = 3
HAND_BACK_TIMEOUT_S = 8
"""The replica replies sooner unless the disk hangs. The sum of all timeouts is less than that of `weave stop`."""


async def hand_back_at_shutdown(command: Callable[[Command], Awaitable[Ok | Refusal]], log: WriteLog) -> None:
    """Hand the addresses back if the machine is shutting down, and log the result."""
    if not await asyncio.to_thread(is_shutting_down):
        return
    try:
        reply = await asyncio.wait_for(command(HandBack()), HAND_BACK_TIMEOUT_S)
    except TimeoutError:
        reply = Refusal(f"the change was not saved within {HAND_BACK_TIMEOUT_S} seconds")
    if isinstance(reply, Ok):
        log(LogLevel.INFO, f"the machine is shutting down: {reply.text}")
    else:
        text = f"the machine is shutting down, and its free addresses may not have been handed back: {reply.why}"
        log(LogLevel.WARNING, f"{text}; the other hosts take them over if it does not return")


def is_shutting_down() -> bool:
    """Return whether the init system reports that the machine is shutting down or rebooting."""
    for argv, states in SHUTDOWN_QUERIES:
        try:
            result = subprocess.run(argv, stdin=subprocess.DEVNULL, capture_output=True, timeout=QUERY_TIMEOUT_S)
        except OSError, subprocess.TimeoutExpired:
            # This machine uses another init system, or this one is not responding.
            continue
        if result.stdout.decode(errors="replace").strip().rpartition(" ")[2] in states:
            return True
    return False

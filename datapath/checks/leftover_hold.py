"""Reports the table of `datapath.port_hold` on a host without an agent, for `weave doctor` and `weave stop`."""

from collections.abc import Iterator

from core.health.diagnostic import ERROR, WARNING, Finding
from core.health.problems import Problem
from core.policy.coverage import HOLD_EXPIRY_S
from datapath import port_hold
from datapath.kernel_errors import OPERATING_ERRORS


def leftover_hold_findings() -> Iterator[Finding]:
    """Yield an error if the ports of starting containers are held, on a host without an agent."""
    try:
        is_held = port_hold.exists()
    except OPERATING_ERRORS as error:
        yield Finding(WARNING, "policy", f"check failed: {error}", "run this again, and report it if it persists")
        return
    if is_held:
        result = (
            f"the agent stopped while a container was starting, so for {HOLD_EXPIRY_S} s new containers on Docker's "
            "bridges have no network; after that, policies may not apply to that container there"
        )
        yield Finding(ERROR, "policy", result, "run 'weave launch --resume'", kind=Problem.PORTS_HELD)

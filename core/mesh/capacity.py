"""Reports that the network is full, or nearly full, of hosts.

The limit (`Config.hosts_max`) is enforced by the host that joins: while its neighbours hold that many streams and none
of its own, it publishes nothing (`Context.is_shut_out`). The members never refuse a stream because of this limit, so
their stores converge even if several hosts take the last place at the same time.
"""

from core.config import Config
from core.health.diagnostic import ReportedProblem, alarm
from core.health.problems import Problem

REMEDY = "run 'weave rmpeer' for hosts that are gone for good; their records are dropped about ten minutes later"
WARNING_PERCENT = 80


def full_alarms(config: Config, streams: int) -> tuple[ReportedProblem, ...]:
    """Return the alarm of a member of a full network; none if there is room."""
    if streams < config.hosts_max:
        return ()
    message = f"the network is full, so new hosts cannot join: {_usage(config, streams)}"
    return (alarm(Problem.NETWORK_FULL, message, REMEDY),)


def refusal(config: Config, streams: int) -> str:
    """Return the error of a host that cannot join."""
    return (
        f"this host cannot join, because the network is full: {_usage(config, streams)}; on a member, {REMEDY}. This "
        "host joins as soon as there is room"
    )


def nearly_full_warning(config: Config, streams: int) -> str:
    """Return the warning that precedes the alarm; empty if it does not apply."""
    if not config.hosts_max * WARNING_PERCENT <= streams * 100 < config.hosts_max * 100:
        return ""
    return f"the network is nearly full: {_usage(config, streams)}"


def _usage(config: Config, streams: int) -> str:
    return f"it has records of {streams} hosts, and the limit is {config.hosts_max}"

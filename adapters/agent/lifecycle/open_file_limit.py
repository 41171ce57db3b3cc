"""Raises the open file limit (RLIMIT_NOFILE) for the agent and its child processes."""

import resource

WANTED = 65_536
"""Enough for all containers, peers and clients. A higher limit would slow down programs that close every possible
descriptor when they start."""


def raise_limit() -> int:
    """Raise the soft limit to `WANTED`, or to the hard limit if that is lower; return the new limit.

    Shells and service managers start programs with a soft limit of 1,024, and expect them to raise it themselves.
    """
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    target = WANTED if hard == resource.RLIM_INFINITY else min(WANTED, hard)
    if soft != resource.RLIM_INFINITY and soft < target:
        resource.setrlimit(resource.RLIMIT_NOFILE, (target, hard))
        return target
    return soft

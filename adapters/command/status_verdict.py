"""Formats `weave status` for a terminal: a verdict, each problem once with its advice, and then the usual blocks."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Sequence

from adapters.command.common import control_socket
from adapters.command.host_list import LOCKED, NOT_CONNECTED, Item, fetch_hosts
from adapters.shared.agent_client import AgentError
from adapters.shared.problems import fetch_problems, finding_text
from core.health.diagnostic import ERROR, LEVELS, WARNING, ReportedProblem

PROBLEMS_MAX = 10
"""More would push the verdict off the screen."""
PROBLEM_LINE = re.compile(r"^ *(?:Alarm|Trouble|Warning): .*\n", re.MULTILINE)
EMPTY_BLOCK = re.compile(r"^ *Service: (?:alarms|kernel)\n\n?", re.MULTILINE)
"""The heading of a block that consists of problems only."""
WARNING_LINE = re.compile(r"^ *Warning: (.*)", re.MULTILINE)
"""A problem that only the text of the status has."""


def with_verdict(blocks: str) -> str:
    """Return the agent's status with a verdict; unchanged if the agent cannot list its hosts and problems."""
    try:
        hosts, reported = fetch_hosts(), fetch_problems(control_socket())
    except AgentError:
        # The agent is older, or busy. The blocks still show its alarms.
        return f"\n{blocks}\n"
    warnings = (ReportedProblem(WARNING, "configuration", text) for text in WARNING_LINE.findall(blocks))
    by_text = {problem.result: problem for problem in (*reported, *_unreachable(hosts, reported), *warnings)}
    problems = list(by_text.values())
    listed = "".join(map(finding_text, problems[:PROBLEMS_MAX]))
    if len(problems) > PROBLEMS_MAX:
        listed += f"… and {len(problems) - PROBLEMS_MAX} more; see 'weave doctor' and 'weave ls'\n"
    rest = EMPTY_BLOCK.sub("", PROBLEM_LINE.sub("", blocks)).rstrip("\n")
    return "\n".join(filter(None, (f"{_verdict(hosts, problems)}\n", listed, f"{rest}\n")))


def _unreachable(hosts: Sequence[Item], reported: Sequence[ReportedProblem]) -> Iterator[ReportedProblem]:
    """Yield the unreachable hosts that no failed connection accounts for."""
    explained = {problem.peer for problem in reported}
    for host in hosts:
        if host["State"] == NOT_CONNECTED and host["Name"] not in explained:
            yield ReportedProblem(WARNING, "peers", f"{host['NickName']} is unreachable", "run 'weave doctor' there")


def _verdict(hosts: Sequence[Item], problems: Sequence[ReportedProblem]) -> str:
    counts = Counter(problem.verdict for problem in problems)
    levels = " and ".join(_count(counts[verdict], LEVELS[verdict]) for verdict in (ERROR, WARNING) if counts[verdict])
    local, states = hosts[0], Counter(host["State"] for host in hosts)
    reached, total = states["connected"], states["connected"] + states[NOT_CONNECTED]
    if not total:
        network = "It is not connected to any other host."
    else:
        network = f"It reaches {f'{reached} of ' if reached < total else ''}{_count(total, 'other host')}."
    network += f" {LOCKED}" if local.get("Locked") else ""
    return f"{local['NickName']} {f'has {levels}' if levels else 'is healthy'}. {network}"


def _count(number: int, noun: str) -> str:
    return f"{number} {noun}{'' if number == 1 else 's'}"

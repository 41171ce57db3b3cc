"""Fetches the agent's list of detected problems, and formats the results of diagnostic checks for the terminal.

`core/views/problem_list.py` produces the list.
"""

from __future__ import annotations

import json
import os
from dataclasses import replace
from pathlib import Path

from adapters.shared.agent_client import query
from adapters.shared.command_line import is_terminal, sudo
from core.health.diagnostic import ERROR, PEER_NAME, WARNING, Finding, ReportedProblem

TIMEOUT_S = 20.0
"""An agent that does not respond within this time is a problem in itself."""
LEVELS = {WARNING: "warning", ERROR: "error"}
"""How a terminal shows each verdict. Scripts read the verdicts themselves."""


def fetch_problems(control: Path) -> list[ReportedProblem]:
    """Return the problems of the agent at a control socket. Raises: AgentError."""
    problems = [
        ReportedProblem(**item) for item in json.loads(query(control, "/troubles?code=true", timeout_s=TIMEOUT_S))
    ]
    others = [problem for problem in problems if problem.what != PEER_NAME]
    clone = next((problem for problem in problems if problem.what == PEER_NAME), None)
    if clone is None:
        return others
    # The new name is chosen randomly from 2^40.
    advice = f"if this machine is the copy, run this: {sudo()}weave set --name 7a:{os.urandom(5).hex(':')}"
    return [replace(clone, advice=advice), *others]


def finding_text(finding: Finding) -> str:
    """Format a finding as one line, with the advice on a second. Parts of it may come from other hosts."""
    level = f"{LEVELS.get(finding.verdict, finding.verdict):<7}" if is_terminal() else f"{finding.verdict:<5}"
    line = f"{level}  {finding.what}: {' '.join(finding.result.split())}\n"
    return f"{line}{' ' * len(level)}  → {finding.advice}\n" if finding.advice else line

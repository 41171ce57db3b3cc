"""Fetches the agent's list of detected problems, and formats the results of diagnostic checks for the terminal.

`core/views/problem_list.py` produces the list.
"""

from __future__ import annotations

import json
import os
import re
import shlex
from dataclasses import replace
from itertools import pairwise
from pathlib import Path

from adapters.shared.agent_client import ask
from adapters.shared.agent_process import MARKER, last_options
from adapters.shared.command_line import sudo
from core.health.diagnostic import PEER_NAME, Finding, ReportedProblem

TIMEOUT_S = 20.0
"""An agent that does not respond within this time is a problem in itself."""


def fetch_problems(control: Path, *, shown_password: str = "") -> list[ReportedProblem]:
    """Return the problems of the agent at a control socket.

    The advice may include `shown_password`. Raises: AgentError.
    """
    problems = [
        ReportedProblem(**item) for item in json.loads(ask(control, "GET", "/troubles?code=true", timeout_s=TIMEOUT_S))
    ]
    others = [problem for problem in problems if problem.what != PEER_NAME]
    clone = next((problem for problem in problems if problem.what == PEER_NAME), None)
    if clone is None:
        return others
    condition = f", {clone.advice}" if clone.advice and not shown_password else ""
    advice = f"if this machine is the copy, run this{condition}: {_rename_commands(control.parent, shown_password)}"
    return [replace(clone, advice=advice), *others]


def finding_text(finding: Finding) -> str:
    """Format a finding as one line, with the advice on a second. Parts of it may come from other hosts."""
    line = f"{finding.verdict:<5}  {finding.what}: {' '.join(finding.result.split())}\n"
    return f"{line}       → {finding.advice}\n" if finding.advice else line


def _rename_commands(runtime: Path, password: str) -> str:
    """Return the commands that relaunch this host under a new name, chosen randomly from 2^40."""
    args = ["--name", f"7a:{os.urandom(5).hex(':')}", *(("--password", password) if password else ())]
    args += ["--container"] if (runtime / MARKER).exists() else []
    for before, arg in pairwise(("", *last_options(runtime))):
        if not re.fullmatch("--?name", before) and not re.fullmatch("--?name(=.*)?", arg):
            args.append(arg)
    return f"{sudo()}weave stop && {sudo()}weave launch {shlex.join(args)}"

"""Asks the agent for its troubles (`core/views/problem_list.py`), and writes findings as text for people."""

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
from core.health.diagnostic import PEER_NAME, Finding, Trouble

TIMEOUT_S = 20.0
"""An agent that does not answer in this time is a trouble itself."""


def fetch_problems(control: Path, *, shown_password: str = "") -> list[Trouble]:
    """Return the troubles of the agent at a control socket. Advice may have `shown_password`. Raises: AgentError."""
    found = [Trouble(**item) for item in json.loads(ask(control, "GET", "/troubles?code=true", timeout_s=TIMEOUT_S))]
    others = [one for one in found if one.what != PEER_NAME]
    clone = next((one for one in found if one.what == PEER_NAME), None)
    if clone is None:
        return others
    condition = f", {clone.advice}" if clone.advice and not shown_password else ""
    advice = f"if this machine is the copy, run this{condition}: {_renaming(control.parent, shown_password)}"
    return [replace(clone, advice=advice), *others]


def finding_text(finding: Finding) -> str:
    """Return a finding as one line, with the advice on a second one. Other hosts may have written parts of it."""
    line = f"{finding.verdict:<5}  {finding.what}: {' '.join(finding.result.split())}\n"
    return f"{line}       → {finding.advice}\n" if finding.advice else line


def _renaming(runtime: Path, password: str) -> str:
    """Return the commands that launch this host as before, but under a new name. Of 2^40 names, none is taken twice."""
    words = ["--name", f"7a:{os.urandom(5).hex(':')}", *(("--password", password) if password else ())]
    words += ["--container"] if (runtime / MARKER).exists() else []
    for before, word in pairwise(("", *last_options(runtime))):
        if not re.fullmatch("--?name", before) and not re.fullmatch("--?name(=.*)?", word):
            words.append(word)
    return f"{sudo()}weave stop && {sudo()}weave launch {shlex.join(words)}"

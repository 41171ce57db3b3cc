"""A lab of two hosts without agents, and helpers that run the checks of `weave doctor` on its host A."""

import os

from adapters.agent.wiring.host import diagnose_host
from adapters.shared.options.settings import parse as parse_options
from adapters.tools.lab import kernel as lab_kernel
from adapters.tools.lab.hosts import Lab
from core.health.diagnostic import Finding
from datapath.netns import run_in
from tests.support.labs import lab_file

NAME = f"wnd{os.getpid()}"
ONE = lab_file(NAME, "AB", launch=None)
RANGE = "10.32.0.0/12"


def diagnose(lab: Lab, *options: str) -> tuple[Finding, ...]:
    """Return the findings on A, as if it had last been launched with `options`."""
    env = {"WEAVE_RUNTIME_DIR": str(lab_kernel.directory(NAME, "A") / "run")}
    return run_in(str(lab.namespace("A").path), lambda: tuple(diagnose_host(parse_options(options, env))))


def finding_text(lab: Lab, what: str, verdict: str, *options: str) -> str:
    """Return the result and advice of the findings with the given topic and verdict."""
    findings = diagnose(lab, *options)
    texts = [f"{item.result}; {item.advice}" for item in findings if (item.what, item.verdict) == (what, verdict)]
    assert texts, findings
    return "\n".join(texts)


def run_on_a(lab: Lab, *args: str) -> None:
    result = lab.run("A", *args, timeout_s=60)
    assert result.returncode == 0, f"{' '.join(args)}: {result.stderr}"
